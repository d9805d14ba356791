"""Runs benchmarks one after the other, and prints a table of their seconds. Use a quiet machine.

A missed goal is printed and leaves the exit code 0. Only a benchmark that cannot run fails.

Builds the release programs that PICCOLO_BIN, PICCOLO_LOADGEN, PICCOLO_CERIALIZER and PICCOLO_FLOOR
do not name. Installs nothing: `tests/setup --full` does. PICCOLO_REDIS_SERVER names a program to
use as redis-server.

`report` generates docs/reference/performance.md: see `report --help`.
"""

import argparse
import subprocess
import sys
import time

from tests.bench.catalog import BENCHMARKS, BUILDS, Benchmark, build
from tests.bench.report import cli
from tests.harness.goals import MISSED
from tests.harness.packages import require_programs
from tests.harness.project import ROOT


def run(benchmark: Benchmark, flags: list[str]) -> int | None:
    """How many goals it has missed, or None if it could not run."""
    try:
        require_programs(*(need for need in benchmark.needs if need not in BUILDS))
    except SystemExit as missing:
        print(missing, file=sys.stderr)
        return None
    missed, command = 0, [*benchmark.command, *flags]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        for line in process.stdout:
            print(line, end="", flush=True)
            missed += line.startswith(MISSED)
    return None if process.returncode else missed


def parse(words: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """The runner's own arguments, and those behind `--`."""
    parser = argparse.ArgumentParser(
        prog="tests/bench/run",
        usage="%(prog)s [--list] [NAME ...] | NAME -- FLAG ... | report ...",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--list", action="store_true", help="list the benchmarks")
    parser.add_argument("names", nargs="*", metavar="NAME", help="all by default")
    end = words.index("--") if "--" in words else len(words)
    args, flags = parser.parse_args(words[:end]), words[end + 1 :]
    if unknown := [name for name in args.names if name not in BENCHMARKS]:
        parser.error(f"no benchmark is called {unknown[0]}: see --list")
    if flags and len(args.names) != 1:
        parser.error("the flags behind -- need exactly one NAME")
    return args, flags


def main() -> None:
    if sys.argv[1:2] == ["report"]:
        cli.main(sys.argv[2:])
        return
    args, flags = parse(sys.argv[1:])
    chosen = {name: BENCHMARKS[name] for name in args.names or BENCHMARKS}
    if args.list:
        for name, benchmark in chosen.items():
            print(f"{name:15} {benchmark.about}")
        return
    build(list(chosen.values()))
    rows, has_failed = [], False
    for name, benchmark in chosen.items():
        print(f"\n== {name}", flush=True)
        began = time.monotonic()
        missed = run(benchmark, flags)
        has_failed |= missed is None
        result = "FAILED" if missed is None else f"goals missed: {missed}" if missed else "ok"
        rows.append(f"{name:15} {time.monotonic() - began:7.0f}  {result}")
    print(f"\n{'benchmark':15} seconds  result", *rows, sep="\n")
    sys.exit(int(has_failed))


if __name__ == "__main__":
    main()
