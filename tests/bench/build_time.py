"""CPU time of the README's first command and of `cargo test`, each from an empty target directory.

  python3 -m tests.bench.build_time [--only first|test] [--keep FOLDER] COMMIT

Takes many minutes. Run it for two commits on the same machine, and compare the totals.
"""

import argparse
import os
import re
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.harness.project import ROOT


def first_command(tree: Path) -> list[str]:
    """The builds of the README's `cargo run ... -- dev`: the node, and then the REST gateway."""
    found = re.search(r"^cargo run (.*)-- dev\b", (tree / "README.md").read_text(), re.MULTILINE)
    if not found:
        raise SystemExit("the README has no `cargo run ... -- dev`")
    return [f"build {found[1]}--timings --bin {name}" for name in ("piccolo", "cerializer")]


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(tree: Path, target: Path, commands: list[str]) -> bool:
    """Prints the CPU time of each cargo command, and returns whether all have succeeded."""
    target.mkdir()
    environment = os.environ | {"CARGO_TARGET_DIR": str(target)}
    began, is_ok = children_cpu_seconds(), True
    for command in commands:
        before = children_cpu_seconds()
        words = ["cargo", "--locked", *command.split()]
        status = subprocess.run(words, cwd=tree, env=environment, stdout=sys.stderr).returncode
        seconds = children_cpu_seconds() - before
        print(f"{seconds:7.0f} s  cargo {command}{' FAILED' if status else ''}", flush=True)
        is_ok &= status == 0
    print(f"{children_cpu_seconds() - began:7.0f} s  total", flush=True)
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
