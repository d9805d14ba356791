"""Each kind of change, as two versions of a module that the real rustdoc reads."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.checks.public_api.exports import Json
from tests.checks.public_api.properties import describe, incompatibilities

# `[[old|new]]` marks what differs between the versions.
BREAKING = {
    "removed_function": "[[pub fn f() {}|]]",
    "removed_hidden_alias": "pub struct S; [[#[doc(hidden)] pub type Old = S;|]]",
    "removed_reexport": "[[pub use other::Moved;|]]",
    "removed_glob": "mod m { pub fn f() {} } [[pub use m::*;|]]",
    "removed_variant": "#[non_exhaustive] pub enum E { A, [[B|]] }",
    "private_method": "pub struct S; impl S { [[pub|]] fn f() {} }",
    "private_field": "pub struct S { [[pub|]] a: u8, b: u8 }",
    "new_argument": "pub fn f([[|a: u8]]) {}",
    "argument_type": "pub fn f(a: &[Option<[[u8|u16]]>]) {}",
    "closure_type": "pub fn f(a: impl Fn([[u8|u16]])) {}",
    "return_type": "pub fn f() -> impl Iterator<Item = [[u8|u16]]> { 0..1 }",
    "namesake_type": "pub struct S; pub mod m { pub struct S; } pub fn f(a: [[S|m::S]]) {}",
    "field_type": "pub struct S(pub [[u8|u16]]);",
    "constant_type": "pub const C: [u8; [[1|2]]] = [0; _];",
    "alias_type": "pub type A = Vec<[[u8|u16]]>;",
    "receiver": "pub struct S; impl S { pub fn f(&[[|mut]] self) {} }",
    "lifetime": "pub fn f(a: &[[|'static]] str) {}",
    "new_bound": "pub fn f<T>(a: T) [[|where T: Send]] {}",
    "new_bound_of_impl": "pub struct S<T>(T); impl<T[[|: Send]]> S<T> { pub fn f() {} }",
    "lost_const": "pub [[const|]] fn f() {}",
    "new_unsafe": "pub [[|unsafe]] fn f() {}",
    "new_public_field": "pub struct S { pub a: u8, [[|pub b: u8]] }",
    "new_private_field": "pub struct S { pub a: u8, [[|b: u8]] }",
    "new_tuple_field": "pub struct S(pub u8, [[|u8]]);",
    "new_field_of_variant": "#[non_exhaustive] pub enum E { A { a: u8, [[|b: u8]] } }",
    "new_variant": "pub enum E { A, [[|B]] }",
    "new_hidden_variant": "pub enum E { A, [[|#[doc(hidden)] B]] }",
    "new_non_exhaustive": "[[|#[non_exhaustive] ]] pub struct S;",
    "discriminant": "pub enum E { [[A, B|B, A]] }",
    "new_required_method": "pub trait T { [[|fn f(&self);]] }",
    "new_associated_type": "pub trait T { [[|type A;]] }",
    "new_supertrait": "pub trait T [[|: Send]] {}",
    "lost_default": "pub trait T { fn f(&self) [[{}|;]] }",
    "lost_dyn": "pub trait T { [[|fn f<A>(&self) {}]] }",
    "lost_derive": "#[derive(Clone, [[Copy|]])] pub struct S;",
    "lost_send": "pub struct S([[Box|std::rc::Rc]]<u8>);",
    "lost_impl_for_foreign_type": "pub trait T {} [[impl T for u8 {}|]]",
    "lost_from": "pub struct S; [[impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }|]]",
    "associated_type": "pub trait T { type A; } impl T for u8 { type A = [[u8|u16]]; }",
}
COMPATIBLE = {
    "new_items": "pub struct S; [[|pub fn f() {} impl S { pub fn f() {} }]]",
    "new_derive": "#[derive(Clone, [[|Copy]])] pub struct S;",
    "new_const": "pub [[|const]] fn f() {}",
    "new_default": "pub trait T { fn f(&self) [[;|{}]] }",
    "new_provided_method": "pub trait T { [[|fn f(&self) {}]] }",
    "new_shorter_path": "pub mod m { pub struct S; } pub fn f(a: m::S) {} [[|pub use m::S;]]",
    "field_beside_private": "pub struct S { a: u8, [[|pub b: u8]] }",
    "non_exhaustive_struct": "#[non_exhaustive] pub struct S { pub a: u8, [[|pub b: u8]] }",
    "non_exhaustive_enum": "#[non_exhaustive] pub enum E { A, [[|B]] }",
    "argument_name": "pub fn f([[a|b]]: u8) {}",
    "self_type": "pub struct S; impl S { pub fn f(a: [[S|Self]]) {} }",
    "named_lifetime": "pub struct S<'a>(&'a u8); impl[[ S<'_>|<'a> S<'a>]] { pub fn f() {} }",
    "moved": "[[pub struct S;|mod m { pub struct S; } pub use m::S;]] pub fn f(a: S) {}",
    "moved_to_crate": "[[pub struct S;|pub use other::New as S;]] pub fn f(a: S) {}",
    "renamed": "pub struct [[S|N]](u8); [[|pub type S = N;]] pub fn f(a: [[S|N]]) {}",
}
UNNAMEABLE = "mod m { pub struct U(pub [[u8|u16, pub u8]]); } pub fn f(a: m::U) {}"
OTHER_CRATE = "mod m { pub struct Moved; [[|pub struct New;]] } pub use m::*;"


def document(folder: Path, version: int) -> list[Json]:
    cases = "\n".join(f"pub mod {name} {{ {it} }}" for name, it in (BREAKING | COMPATIBLE).items())
    for name, source in ("other", OTHER_CRATE), ("cases", cases + UNNAMEABLE):
        (folder / f"{name}.rs").write_text(re.sub(r"\[\[(.*?)\|(.*?)]]", rf"\{version}", source))
    rustdoc = Path(__file__).with_name("rustdoc")
    for command in (
        ["rustc", "other.rs", "--emit=metadata"],
        [rustdoc, "other.rs"],
        [rustdoc, "cases.rs", "--extern=other=libother.rmeta"],
    ):
        subprocess.run([*command, "--edition=2024", "--crate-type=lib"], check=True, cwd=folder)
    return [json.loads(file.read_bytes()) for file in folder.glob("doc/*.json")]


@pytest.fixture(scope="module")
def found(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    released = describe(document(tmp_path_factory.mktemp("released"), 1), {}, with_hidden=True)
    current = describe(document(tmp_path_factory.mktemp("current"), 2), released, with_hidden=True)
    return list(incompatibilities(released, current))


@pytest.mark.parametrize("case", BREAKING)
def test_a_breaking_change_is_reported(found: list[str], case: str) -> None:
    assert any(it.startswith(f"cases::{case}::") for it in found)


@pytest.mark.parametrize("case", COMPATIBLE)
def test_a_compatible_change_is_accepted(found: list[str], case: str) -> None:
    assert not [it for it in found if it.startswith(f"cases::{case}::")]


def test_a_type_without_a_path_may_gain_a_field_but_not_change_one(found: list[str]) -> None:
    assert [it.split()[0] for it in found if it.startswith("cases::_::")] == ["cases::_::U::0"]
