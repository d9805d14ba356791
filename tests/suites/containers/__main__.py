"""Runs the image under Compose and Kubernetes, in a sandbox. Needs root and `tests/setup --full`.

python3 -m tests.suites.containers [--programs DIR] [-k NAME]   the tests; flags go to pytest
python3 -m tests.suites.containers [--programs DIR] --up [--s3] Kubernetes, until Ctrl-C
"""

import argparse
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.harness.project import PICCOLO, ROOT, TARGET
from tests.suites.containers import image, kubernetes, s3, sandbox

TOOLS = ("helm", "kubernetes", "etcd", "compose", "seaweedfs")


def main() -> int:
    parser = argparse.ArgumentParser(usage=__doc__, allow_abbrev=False)
    parser.add_argument("--programs", type=os.path.abspath, default=PICCOLO.parent)
    parser.add_argument("--target", type=os.path.abspath, default=TARGET, help="of tests/setup")
    released = TARGET / "released" / image.RELEASED_COMMIT
    parser.add_argument("--released", type=os.path.abspath, default=released, help="its programs")
    parser.add_argument("--up", action="store_true")
    parser.add_argument("--s3", action="store_true", help="with --up, also an S3 server")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options, pytest_flags = parser.parse_known_args()
    if not options.inside:
        return run_in_sandbox(environment(options.programs, options.released, options.target))
    sandbox.prepare(options.inside)
    image.build(Path(options.programs))
    if not options.up:
        return subprocess.call(["python3", "-m", "pytest", Path(__file__).parent, *pytest_flags])
    kubernetes.start()
    print(f"image: {image.NAME}")
    if options.s3:
        s3.start()
        print(f"bucket: s3://{s3.BUCKET}/")
        print(*(f"{name}={value}" for name, value in s3.VARIABLES.items()), sep="\n")
    print(f"for kubectl and helm, run: {options.inside}/enter bash", flush=True)
    signal.pause()
    return 0


def environment(programs: str, released: str, target: str) -> dict[str, str]:
    """Inherits nothing, so that no tool finds the caller's clusters, proxies or credentials."""
    tools = ":".join(f"{target}/tools/{name}/bin" for name in TOOLS)
    return {
        "PATH": f"{programs}:{target}/python/bin:{tools}:/usr/sbin:/usr/bin",
        "HOME": str(sandbox.STATE),
        "PYTHONPATH": str(ROOT),
        "PICCOLO_BIN": f"{programs}/piccolo",
        "RELEASED_PROGRAMS": str(released),
        "CONTAINERS_CONF": str(image.PODMAN_CONFIG),
    }


def run_in_sandbox(variables: dict[str, str]) -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    clean = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
    isolated = ["unshare", *sandbox.NAMESPACES, "--kill-child", "--mount-proc", "catatonit", "--"]
    with tempfile.TemporaryDirectory(prefix="piccolo-", ignore_cleanup_errors=True) as folder:
        again = ["python3", "-m", "tests.suites.containers", f"--inside={folder}", *sys.argv[1:]]
        with subprocess.Popen([*clean, *isolated, *again]) as process:
            join = f"nsenter --target $(pgrep -P {process.pid}) {shlex.join(sandbox.NAMESPACES)}"
            enter = Path(folder, "enter")
            enter.write_text(f'#!/bin/sh\nexec {join} env -C "$PWD" {shlex.join(clean)} "$@"\n')
            enter.chmod(0o700)
            try:
                return process.wait()
            except KeyboardInterrupt:
                process.kill()
                return 130


if __name__ == "__main__":
    sys.exit(main())
