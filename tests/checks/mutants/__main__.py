"""Plants one fault at a time in a copy of the sources, and fails if no test notices.

A mutant runs the check that it names first, and wider checks only if it survives. An expected
survivor must survive all of them.
"""

import argparse
import signal
import sys
import time
from pathlib import Path

from .checks import fallbacks
from .mutants import MUTANTS, Mutant
from .sandbox import ROOT, CheckError, Sandbox


def stale_mutants() -> list[str]:
    """Describes each mutant whose text does not occur exactly once in its file."""
    problems = []
    for mutant in MUTANTS:
        path = ROOT / mutant.file
        count = path.read_text().count(mutant.old) if path.exists() else 0
        if count != 1:
            problems.append(f"{mutant.name}: its text occurs {count} times in {mutant.file}")
    return problems


def kill(sandbox: Sandbox, mutant: Mutant) -> str | None:
    """Returns what killed the mutant, or None if it survives."""
    with sandbox.mutated(mutant):
        for check in dict.fromkeys([mutant.check, *fallbacks(mutant.file)]):
            if failure := sandbox.run(check):
                break
        else:
            return None
    sandbox.require_pass(check)
    return failure if check == mutant.check else f"{failure} (not by {mutant.check.name})"


def run(folder: Path, mutants: list[Mutant]) -> list[str]:
    """Prints a table. Returns the outcomes that are not the expected ones."""
    sandbox, problems, started = Sandbox(folder), [], time.monotonic()
    sandbox.copy_sources()
    for mutant in mutants:
        sandbox.require_pass(mutant.check)
    print("| mutant | seconds | killed by |\n|---|---|---|")
    print(f"| none: the checks pass | {time.monotonic() - started:.0f} | |", flush=True)
    for mutant in mutants:
        started = time.monotonic()
        try:
            killer = kill(sandbox, mutant)
        except CheckError as error:
            outcome = "ERROR"
            problems.append(f"{mutant.name}: {error}")
        else:
            survived = f"expected survivor: {mutant.survives}" if mutant.survives else "SURVIVED"
            outcome = killer or survived
            if killer and mutant.survives:
                problems.append(f"{mutant.name}: killed, but listed as an expected survivor")
            elif not killer and not mutant.survives:
                problems.append(f"{mutant.name}: survived")
        print(f"| {mutant.name} | {time.monotonic() - started:.0f} | {outcome} |", flush=True)
    return problems


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m tests.checks.mutants", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--check", action="store_true", help="only check that all mutants apply")
    mode.add_argument("--list", action="store_true", help="print the names of the mutants")
    mode.add_argument("folder", nargs="?", type=Path, help="keeps the copy and its build")
    parser.add_argument("names", nargs="*", metavar="name", help="mutants to run (default: all)")
    options = parser.parse_args()
    by_name = {mutant.name: mutant for mutant in MUTANTS}
    if unknown := [name for name in options.names if name not in by_name]:
        parser.error(f"no such mutant (see --list): {', '.join(unknown)}")
    if options.list:
        print("\n".join(by_name))
        return
    # Unwinds, which kills the running cargo.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    problems = stale_mutants()
    if options.folder and not problems:
        try:
            selected = [by_name[name] for name in options.names] or MUTANTS
            problems = run(options.folder.resolve(), selected)
        except CheckError as error:
            problems = [str(error)]
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
