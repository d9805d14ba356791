"""Lints the container files, then runs `pods.py`, without a container engine. Needs root.

Needs `tests/setup --full`.

  python3 -m tests.system.packaging.containers [--programs target/release]
"""

import argparse
import os
import subprocess
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.dependencies import CONTAINERS
from tests.harness.project import PICCOLO, ROOT, RUST_VERSION, TARGET, VERSION
from tests.system.packaging.system_folder import ISOLATED

IMAGE = ROOT / "deploy/container/Containerfile"
COMPOSE = ROOT / "deploy/container/compose.yaml"
MANIFEST = ROOT / "deploy/kubernetes/piccolo.yaml"
COMPOSE_TLS = ROOT / "deploy/container/compose.tls.yaml"
COMPOSE_HOST = ROOT / "deploy/container/compose.host.yaml"
MANIFEST_TLS = ROOT / "deploy/kubernetes/tls/patch.yaml"


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--programs", type=os.path.abspath, default=PICCOLO.parent)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    options = parser.parse_args()
    python = CONTAINERS.activate(options.target)
    linter = CONTAINERS.require(options.target) / "node_modules/.bin/dockerfile-utils"
    tools = python.parent
    pods = (*ISOLATED, python, "-m", "tests.system.packaging.pods", options.programs)
    commands = {
        "the Containerfile": (linter, "lint", IMAGE),
        "Compose's schema": (
            tools / "check-jsonschema",
            "--builtin-schema=compose-spec",
            COMPOSE,
            COMPOSE_TLS,
            COMPOSE_HOST,
        ),
        "Kubernetes' schema": (tools / "kubernetes-validate", "--strict", MANIFEST),
        "the nodes of Compose": (*pods, "compose", COMPOSE),
        "the nodes of Kubernetes": (*pods, "kubernetes", MANIFEST),
        "Compose with TLS": (*pods, "compose", COMPOSE, COMPOSE_TLS),
        "Kubernetes with TLS": (*pods, "kubernetes", MANIFEST, MANIFEST_TLS),
    }
    checks = Checks()
    checks.holds("the image's Rust", f"FROM rust:{RUST_VERSION}-" in IMAGE.read_text())
    checks.holds("the image's tag", f"image: piccolo:{VERSION}\n" in MANIFEST.read_text())
    for what, command in commands.items():
        checks.holds(what, subprocess.run(command, cwd=ROOT).returncode == 0)
    checks.end()


if __name__ == "__main__":
    main()
