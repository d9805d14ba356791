"""The time of the README's first command and of `cargo test`, each from an empty target directory.

  python3 -m tests.bench.build_time [--only first|test] [--keep FOLDER] COMMIT

It prints CPU time, wall time, and the slowest units of each build.
Takes many minutes. Run it for two commits on the same machine, and compare the totals.
"""

import argparse
import json
import os
import re
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.harness.project import ROOT

SLOWEST_UNITS = 5


def first_command(tree: Path) -> list[str]:
    """The builds of the README's `cargo run ... -- dev`: the node, and then the REST gateway."""
    found = re.search(r"^cargo run (.*)-- dev\b", (tree / "README.md").read_text(), re.MULTILINE)
    if not found:
        raise SystemExit("the README has no `cargo run ... -- dev`")
    return [f"build {found[1]}--timings --bin {name}" for name in ("piccolo", "cerializer")]


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def slowest_units(report: Path) -> list[tuple[float, str]]:
    """The wall time and name of the slowest units in the report of `cargo --timings`."""
    data = report.read_text().partition("const UNIT_DATA = ")[2]
    units, _ = json.JSONDecoder().raw_decode(data)
    times = [(unit["duration"], f"{unit['name']} {unit['target'].strip()}") for unit in units]
    return sorted(times, reverse=True)[:SLOWEST_UNITS]


def measure(tree: Path, target: Path, commands: list[str]) -> bool:
    """Prints the times of each cargo command, and returns whether all have succeeded."""
    target.mkdir()
    environment = os.environ | {"CARGO_TARGET_DIR": str(target)}
    total_cpu, total_wall, is_ok = 0.0, 0.0, True
    print(f"{'CPU':>9}{'wall':>9}", flush=True)
    for command in commands:
        cpu_before, wall_before = children_cpu_seconds(), time.monotonic()
        words = ["cargo", "--locked", *command.split()]
        status = subprocess.run(words, cwd=tree, env=environment, stdout=sys.stderr).returncode
        cpu, wall = children_cpu_seconds() - cpu_before, time.monotonic() - wall_before
        print(f"{cpu:7.0f} s{wall:7.0f} s  cargo {command}{' FAILED' if status else ''}")
        if "--timings" in words and status == 0:
            for seconds, name in slowest_units(target / "cargo-timings/cargo-timing.html"):
                print(f"{seconds:16.0f} s    {name.strip()}")
        sys.stdout.flush()
        total_cpu, total_wall, is_ok = total_cpu + cpu, total_wall + wall, is_ok and status == 0
    print(f"{total_cpu:7.0f} s{total_wall:7.0f} s  total", flush=True)
    return is_ok


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("commit")
    parser.add_argument("--only", choices=["first", "test"])
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="build there; keep the result")
    args = parser.parse_args()
    archive = subprocess.check_output(["git", "archive", args.commit], cwd=ROOT)
    with tempfile.TemporaryDirectory() as scratch:
        folder = (args.keep or Path(scratch)).resolve()
        tree = folder / "source"
        tree.mkdir(parents=True, exist_ok=True)
        subprocess.run(["tar", "-x", "-C", tree], input=archive, check=True)
        builds = {
            "first": first_command(tree),
            "test": ["test --no-run --timings", "test --no-fail-fast"],
        }
        names = [args.only] if args.only else list(builds)
        results = [measure(tree, folder / name, builds[name]) for name in names]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
