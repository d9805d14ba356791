"""Builds the `scenario` program in a copy of the sources, in which mutants may be planted."""

import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.checks.mutants.mutants import Mutant
from tests.checks.mutants.sandbox import ROOT, Sandbox

FOLDER = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "tour"
BUILD = (
    "cargo build --locked --config tests/tour/build.toml --profile test "
    "-p piccolo-sim --features few-slots --bin scenario"
)
SOURCES = ["Cargo.*", "tests/tour/build.toml", "tests/sim"]
SOURCES += ["common", "engine", "gossip", "ring", "schema"]
SOURCES += [":!*.md", ":!engine/src", ":!engine/cli"]
# The exit status of `scenario` if an expectation or an invariant fails.
FAILED = 1


@functools.cache
def program(*mutants: Mutant) -> Path:
    """Programs are kept until a source changes, so a run after an exercise compiles nothing."""
    if not mutants and (prebuilt := os.environ.get("PICCOLO_SCENARIO")):
        return Path(prebuilt).resolve()
    path = FOLDER / "programs" / source_digest() / digest(repr(mutants).encode())
    if not path.exists():
        build(mutants, path)
    return path


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def source_digest() -> str:
    return digest(b"\0".join(path.read_bytes() for path in files(*SOURCES)))


def files(*patterns: str) -> list[Path]:
    """The files that match, except those that Git ignores."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *patterns]
    listed = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
    if listed.returncode != 0:
        sys.exit(f"{listed.stderr}The tour needs a Git repository: run `git init` in {ROOT}.")
    return sorted({ROOT / name for name in listed.stdout.split("\0") if (ROOT / name).is_file()})


@contextmanager
def copy_of_sources(*mutants: Mutant) -> Iterator[Sandbox]:
    """A current copy, which no other run uses meanwhile."""
    print(f"Building in {FOLDER}. The first build takes a few minutes.", file=sys.stderr)
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        sandbox = Sandbox(FOLDER)
        sandbox.copy_sources(mutants)
        yield sandbox


def build(mutants: tuple[Mutant, ...], path: Path) -> None:
    with copy_of_sources(*mutants) as sandbox:
        if subprocess.call(BUILD.split(), cwd=sandbox.tree, env=sandbox.environment) != 0:
            sys.exit("The build has failed.")
        if not path.parent.exists():
            shutil.rmtree(FOLDER / "programs", ignore_errors=True)
            path.parent.mkdir(parents=True)
        shutil.copy(FOLDER / "target/debug/scenario", FOLDER / "program")
        (FOLDER / "program").replace(path)
