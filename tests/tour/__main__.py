"""Runs the tour's scenarios and exercises, and keeps its pages and traces current.

PICCOLO_SCENARIO names a prebuilt `scenario` program, for everything but exercises.
"""

import argparse
import functools
import os
import subprocess
import sys
from pathlib import Path

from tests.checks.mutants.sandbox import ROOT
from tests.checks.mutants.schemata import VARIABLE

from . import new_command, pages, traces
from .excerpts import excerpt
from .exercises import (
    CHAPTER_COUNT,
    CHAPTERS,
    EXERCISES,
    NEW_COMMAND,
    applicable_mutants,
    chapter,
    diff,
    mutant_of,
    scenario_file,
)
from .program import FAILED, files, program


@functools.cache
def output(name: str, *flags: str) -> str:
    command = [str(program()), str(scenario_file(name)), *flags]
    result = subprocess.run(command, check=False, capture_output=True, text=True)
    if result.returncode != 0:
        raise ValueError(result.stderr.strip())
    return result.stdout


def generate(marker: list[str]) -> str:
    match marker:
        case ["excerpt", path, first, *last] if len(last) <= 1:
            return excerpt((ROOT / path).read_text(), first, *last)
        case ["scenario", name]:
            return scenario_file(name).read_text()
        case ["transcript", name]:
            return output(name)
        case ["diagram", name]:
            return output(name, "--diagram")
        case ["mutant", name]:
            return diff(mutant_of(name))
    raise ValueError("wrong marker; tests/tour/pages.py lists the forms")


def refresh(paths: list[Path], *, may_change: bool, runs_bugs: bool) -> int:
    problems = []
    for path in paths or files("*.md"):
        old = path.read_text()
        new, found = pages.refresh(old, generate, may_change=may_change)
        problems += [f"{os.path.relpath(path)}:{problem}" for problem in found]
        if may_change and new != old:
            path.write_text(new)
            print(f"refreshed {os.path.relpath(path)}: check that its prose still fits")
    if not paths and may_change:
        traces.refresh()
    elif not paths:
        problems += traces.check(runs_bugs=runs_bugs)
    if problems:
        raise ValueError("\n".join(problems))
    if not paths:
        new_command.apply(ROOT, "--check")
        for name in EXERCISES:
            output(name)
            diff(mutant_of(name))
    return 0


def run(file: str, flags: list[str]) -> int:
    name = chapter(file)
    path = scenario_file(name) if name else Path(file)
    if not path.exists():
        raise ValueError(f"{file} is neither a file nor a chapter from 1 to {CHAPTER_COUNT}")
    return subprocess.call([str(program()), os.path.relpath(path), *flags])


def exercise(name: str, file: str | None, flags: list[str]) -> int:
    """Succeeds if the scenario fails under the chapter's mutant, or passes with its new command."""
    if name == NEW_COMMAND:
        return new_command.exercise(file, flags)
    mutant = mutant_of(name)
    print(f'The mutant "{mutant.name}" changes a copy of\n{mutant.file}:\n')
    print(diff(mutant), flush=True)
    path = file or os.path.relpath(scenario_file(name))
    command = [str(program(*applicable_mutants())), path, *flags]
    status = subprocess.call(command, env={**os.environ, VARIABLE: mutant.name})
    if status == 0:
        raise ValueError("\nThe scenario passes with the mutant: no `expect` line fails.")
    if status != FAILED:
        return status
    print("\nThe scenario fails with the mutant. Your sources are unchanged. Compare with:")
    short_name = int(name[:2]) if chapter(name[:2]) == name else name
    print(f"python3 -m tests.tour run {file or short_name}")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 -m tests.tour", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    runs = commands.add_parser("run", help="run a scenario (docs/tour/scenarios.md)")
    runs.add_argument("file", help="a scenario file, or a chapter's number")
    mutates = commands.add_parser("exercise", help="run a chapter's scenario with its mutant")
    mutates.add_argument("chapter", help="a chapter's number, a scenario's name, or `all`")
    mutates.add_argument("file", nargs="?", help="your own scenario, in place of the chapter's")
    for command in runs, mutates:
        command.add_argument("--diagram", action="store_true", help="draw a sequence diagram")
        command.add_argument("--trace", metavar="FILE", help="write a trace for docs/player")
    for name, verb in ("refresh", "update"), ("check", "report"):
        command = commands.add_parser(name, help=f"{verb} stale excerpts, transcripts, traces")
        command.add_argument("pages", nargs="*", type=Path, help="default: all Markdown")
    bugs_help = "also run the traces with bugs, which needs the exercises' build"
    commands.choices["check"].add_argument("--bugs", action="store_true", help=bugs_help)
    options = parser.parse_args()
    if options.command in ("refresh", "check"):
        may_change = options.command == "refresh"
        return refresh(options.pages, may_change=may_change, runs_bugs=may_change or options.bugs)
    flags = ["--diagram"] if options.diagram else []
    flags += ["--trace", options.trace] if options.trace else []
    if options.command == "run":
        return run(options.file, flags)
    names = CHAPTERS if options.chapter == "all" else [chapter(options.chapter) or options.chapter]
    return max(abs(exercise(name, options.file, flags)) for name in names)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ValueError, OSError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
