"""Plants faults in a copy of the sources, enables one at a time, and fails if no test notices.

A mutant is killed by the first case of its check that fails with it and passes without it.
"""

import argparse
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from .mutants import MUTANTS, Mutant
from .runner import BuildError, CheckError, Runner
from .sandbox import ROOT, Sandbox
from .schemata import enclosing_body


def stale_mutants() -> Iterator[str]:
    """Describes each mutant that cannot be planted."""
    names = [mutant.name for mutant in MUTANTS]
    for mutant in MUTANTS:
        if names.count(mutant.name) > 1:
            yield f"{mutant.name}: another mutant has this name"
        try:
            enclosing_body((ROOT / mutant.file).read_text(), mutant)
        except (ValueError, OSError) as error:
            yield str(error)


def judge(runner: Runner, mutant: Mutant) -> str:
    """Describes the mutant's outcome. Raises CheckError unless that is the expected one."""
    case = runner.kill(mutant)
    if bool(case) == bool(mutant.survives):
        raise CheckError(f"{case} kills this expected survivor" if case else "it survives")
    return case or f"expected survivor: {mutant.survives}"


def run(folder: Path, mutants: list[Mutant], *, resumes: bool) -> Iterator[str]:
    """Prints a table, and describes the outcomes that are not the expected ones."""
    sandbox = Sandbox(folder)
    # All of them, so that another selection needs no other build.
    sandbox.copy_sources(MUTANTS)
    runner, record = Runner(sandbox), folder / "passed"
    print("| mutant | seconds | program | killed by |\n|---|---|---|---|", flush=True)
    with record.open("a" if resumes else "w") as passed:
        done = record.read_text().splitlines()
        for mutant in (it for it in mutants if repr(it) not in done):
            program = mutant.check.program
            runner.build(program)
            started = time.monotonic()
            try:
                outcome = judge(runner, mutant)
                print(repr(mutant), file=passed, flush=True)
            except CheckError as error:
                outcome = f"FAILED: {str(error).splitlines()[0]}"
                yield f"{mutant.name}: {error}"
            seconds = time.monotonic() - started
            print(f"| {mutant.name} | {seconds:.0f} | {program.name} | {outcome} |", flush=True)


def select(name: str) -> list[Mutant]:
    if mutants := [it for it in MUTANTS if name in (it.name, it.check.program.name)]:
        return mutants
    raise argparse.ArgumentTypeError(f"there is no mutant or program '{name}'; see --list")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m tests.checks.mutants", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--check", action="store_true", help="only check that all mutants apply")
    mode.add_argument("--list", action="store_true", help="print each mutant's program and name")
    mode.add_argument("folder", nargs="?", type=Path, help="keeps the copy and its build")
    parser.add_argument(
        "names", nargs="*", type=select, metavar="name", help="mutants or programs (default: all)"
    )
    parser.add_argument(
        "--resume", action="store_true", help="skip the mutants that have passed in this folder"
    )
    options = parser.parse_args()
    if options.list:
        print("\n".join(f"{it.check.program.name:14} {it.name}" for it in MUTANTS))
        return
    # Unwinds, which kills the running program.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    problems = list(stale_mutants())
    if options.folder and not problems:
        selected = [mutant for mutants in options.names for mutant in mutants] or MUTANTS
        try:
            problems += run(options.folder.resolve(), selected, resumes=options.resume)
        except BuildError as error:
            problems.append(str(error))
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
