"""Installs the third-party software of `tests/run --full` into TARGET_DIR/prepared.

`tests/setup --full` calls this. It needs no root, and skips what is there already.

  python3 -m tests.harness.prepare TARGET_DIR [NAME ...]
"""

import argparse
import subprocess
from pathlib import Path

from tests.harness.dependencies import ALL


def main() -> None:
    known = {dependency.name: dependency for dependency in ALL}
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("target", type=Path, help="cargo's target directory")
    parser.add_argument("names", nargs="*", help=f"of {', '.join(known)}; all by default")
    args = parser.parse_args()
    if unknown := set(args.names) - set(known):
        parser.error(f"unknown name: {', '.join(sorted(unknown))}")
    for name in args.names or known:
        try:
            known[name].prepare(args.target)
        except (OSError, subprocess.CalledProcessError) as error:
            raise SystemExit(f"cannot prepare {name}: {error}") from None


if __name__ == "__main__":
    main()
