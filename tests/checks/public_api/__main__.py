"""Fails if a released item has changed incompatibly, or a new internal item is not hidden."""

import argparse
import json
import os
import subprocess
from pathlib import Path

from tests.checks.public_api.exports import Json
from tests.checks.public_api.snapshots import (
    read_snapshots,
    take_snapshot,
    violations,
    write_snapshot,
)
from tests.harness.project import ROOT, TARGET


def document_libraries() -> list[Json]:
    """rustdoc's JSON for each library that can be published."""
    metadata = ["cargo", "metadata", "--locked", "--no-deps", "--format-version=1"]
    files = [
        TARGET / "doc" / f"{target['name']}.json"
        for package in json.loads(subprocess.check_output(metadata, cwd=ROOT))["packages"]
        for target in package["targets"]
        if package["publish"] != [] and "lib" in target["kind"]
    ]
    for file in files:
        file.unlink(missing_ok=True)
        # Cargo knows only of this output, and skips a crate if it is current.
        (file.with_suffix("") / "index.html").unlink(missing_ok=True)
    # With the packages of the stage `documentation`, no dependency is compiled again.
    command = ["cargo", "doc", "--locked", "--workspace", "--no-deps", "--lib"]
    rustdoc = str(Path(__file__).with_name("rustdoc"))
    subprocess.run(command, check=True, cwd=ROOT, env=os.environ | {"RUSTDOC": rustdoc})
    return [json.loads(file.read_bytes()) for file in files]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m tests.checks.public_api", description=__doc__)
    parser.add_argument("--record", type=Path, metavar="FILE", help="write a release's snapshot")
    args = parser.parse_args()
    crates = document_libraries()
    if args.record:
        write_snapshot(args.record, take_snapshot(crates))
        return
    snapshots = read_snapshots()
    if found := sorted(set(violations(snapshots, crates))):
        print(*found, sep="\n", flush=True)
        raise SystemExit(f'{len(found)} violations: see "Released items" in CONTRIBUTING.md')
    counts = ", ".join(str(len(it)) for it in snapshots)
    print(f"{len(crates)} crates are compatible with snapshots of {counts} paths")


if __name__ == "__main__":
    main()
