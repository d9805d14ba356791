"""A release promises no new hidden item, but the hidden items of 0.5.0 stay promised."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.checks.public_api.exports import Json
from tests.checks.public_api.properties import describe
from tests.checks.public_api.snapshots import read_snapshots, take_snapshot, violations

HIDDEN = "#[doc(hidden)]"
# Each case has a released part, and a later addition that replaces `+`. `#` stands for HIDDEN.
CASES = {
    "function": ("+", "# pub fn new(a: u8) {}"),
    "module": ("+", "# pub mod new { pub struct S(pub u8); }"),
    "structure": ("+", "mod m { # pub struct S(pub u8); } pub use m::S;"),
    "reexport": ("+", "mod m { pub struct S(pub u8); } # pub use m::S;"),
    "glob": ("+", "mod m { pub struct S(pub u8); } # pub use m::*;"),
    "alias": ("pub struct S; +", "# pub type new = S;"),
    "method": ("pub struct S<T>(T); impl<T> S<T> { + }", "# pub fn new() {}"),
    "block": ("pub struct S; +", "# impl S { pub fn new() {} }"),
    "field": ("pub struct S { a: bool, + }", "# pub b: u8"),
    "variant": ("#[non_exhaustive] pub enum E { A, + }", "# new"),
    "provided": ("pub trait T { + }", "# fn new(&self) {}"),
    "own_trait": ("pub struct S; +", "# pub trait new {} impl new for S {}"),
    "implementor": ("pub trait T {} +", "# pub struct new; impl T for new {}"),
    "unnameable": ("+", "mod m { pub struct U(pub u8); } # pub fn new(a: m::U) {}"),
}


def source(attribute: str | None) -> str:
    """All cases, whose additions have this attribute. With None, they have no additions."""
    modules = []
    for name, (released, addition) in CASES.items():
        added = "" if attribute is None else addition.replace("#", attribute)
        modules.append(f"pub mod {name} {{ {released.replace('+', added)} }}")
    return "\n".join(modules)


def changed(text: str) -> str:
    return text.replace("u8", "u16").replace("new", "renamed")


def document(folder: Path, text: str, crate: str = "internal") -> list[Json]:
    (folder / f"{crate}.rs").write_text(text)
    rustdoc = Path(__file__).with_name("rustdoc")
    subprocess.run([rustdoc, f"{crate}.rs", "--edition=2024"], check=True, cwd=folder)
    return [json.loads((folder / f"doc/{crate}.json").read_bytes())]


@pytest.mark.parametrize(("attribute", "refused"), [(HIDDEN, set()), ("", {*CASES, "_"})])
def test_an_internal_crate_gains_only_hidden_items(tmp_path, attribute, refused):
    released = take_snapshot(document(tmp_path, source(None)))
    found = violations([released], document(tmp_path, source(attribute)))
    assert {it.split("::")[1] for it in found} == refused


def test_the_client_may_gain_an_item(tmp_path):
    released = take_snapshot(document(tmp_path, source(None), "piccolo_client"))
    assert not [*violations([released], document(tmp_path, source(""), "piccolo_client"))]


def test_a_hidden_item_may_change_unless_an_earlier_snapshot_has_it(tmp_path):
    released = document(tmp_path, source(HIDDEN))
    current = document(tmp_path, changed(source(HIDDEN)))
    earlier, latest = describe(released, {}, with_hidden=True), take_snapshot(released)
    assert not [*violations([latest], current)]
    assert {it.split("::")[1] for it in violations([earlier, latest], current)} == {*CASES, "_"}


def test_a_released_item_that_is_not_hidden_must_not_change(tmp_path):
    released = take_snapshot(document(tmp_path, source("")))
    found = violations([released], document(tmp_path, changed(source(""))))
    assert {it.split("::")[1] for it in found if " is new" not in it} == {*CASES, "_"}


def test_a_hidden_type_in_an_offered_signature_is_released(tmp_path):
    crates = document(tmp_path, f"{HIDDEN} pub struct S(pub u8); pub fn f(a: S) {{}}")
    assert take_snapshot(crates)["internal::S::0"] == ["field: u8"]


def test_the_snapshots_of_0_4_0_and_0_5_0_have_hidden_items():
    assert ["piccolo_schema::aliases!" in it for it in read_snapshots()[:2]] == [True, True]
