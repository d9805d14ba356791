"""Plants mutants in a small crate, and judges them with the real compiler."""

import subprocess

import pytest

from .checks import Check, Program
from .mutants import Mutant
from .runner import BuildError, CheckError, Runner
from .sandbox import Sandbox
from .schemata import plant

SOURCE = """\
const LIMIT: u8 = 9;

trait Shape {
    fn empty(&self) {}
    fn declared(
        &self,
    ) -> u8;
    fn provided(&self) -> u8 {
        41
    }
}

const fn constant() -> u8 {
    42
}

fn opaque() -> impl Fn() -> u8 {
    || 43
}

pub(crate) fn sum<T>(
    [a, b]: [T; 2],
) -> u8
where
    T: Into<u8>,
{
    fn nested(number: u8) -> u8 {
        number * 1
    }
    nested(a.into()) + b.into() // }
}

#[test]
fn sum_of_zeros() {
    assert_eq!(sum([0, 0]), 0);
}

#[test]
fn sum_of_others() {
    assert_eq!(sum([3, 2]), 5);
}

#[test]
fn broken() {
    panic!();
}
"""


def mutant(old, new, test_filter="sum_"):
    check = Check(Program("sample", "test --no-run --lib"), test_filter)
    return Mutant(f'"{old}" to {new}', "src/lib.rs", old, new, check)


def runner_with(folder, mutants):
    sandbox = Sandbox(folder)
    (sandbox.tree / "src").mkdir(parents=True)
    (sandbox.tree / "src/lib.rs").write_text(plant(SOURCE, mutants))
    (sandbox.tree / "Cargo.toml").write_text('[package]\nname = "sample"\nedition = "2024"\n')
    subprocess.run(["cargo", "generate-lockfile", "--offline"], cwd=sandbox.tree, check=True)
    return Runner(sandbox)


KILLERS = {
    mutant("+ b", "- b"): "sum_of_others",
    mutant("* 1", "| 1"): "sum_of_zeros",
    mutant("* 1", "/ 1"): None,
    mutant("41", "0"): None,
}
ABORT = mutant("number * 1", "std::process::exit(3)")


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    return runner_with(tmp_path_factory.mktemp("mutants"), [*KILLERS, ABORT])


def test_each_mutant_of_one_build_runs_alone(runner):
    assert {it: runner.kill(it) for it in KILLERS} == KILLERS


@pytest.mark.parametrize(
    ("planted", "error"),
    [
        (mutant("+ b", "- b", "broken"), "fails without a mutant"),
        (mutant("+ b", "- b", "renamed"), "has no test"),
        (ABORT, "no verdict"),
    ],
)
def test_a_check_that_proves_nothing_is_no_kill(runner, planted, error):
    with pytest.raises(CheckError, match=error):
        runner.kill(planted)


def test_a_compile_error_is_no_kill(tmp_path):
    wrong = mutant("+ b", "+ c")
    with pytest.raises(BuildError, match="cannot find value `c`"):
        runner_with(tmp_path, [wrong]).kill(wrong)


@pytest.mark.parametrize("old", ["= 9", "42", "43", "[T; 2]", "fn provided", "into()", "absent"])
def test_a_mutant_that_cannot_be_planted_is_refused(old):
    with pytest.raises(ValueError, match=r"edit the body|its text occurs"):
        plant(SOURCE, [mutant(old, "")])
