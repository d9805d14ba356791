#!/usr/bin/env python3
"""The files for containers, without an engine: their linters, then `pods.py`. Needs root.

Installs from PyPI and npm into --folder.

  containers.py --programs target/release
"""

import argparse
import os
import subprocess
import tomllib
from pathlib import Path

from goals import Goals
from packages import install
from system_folder import ISOLATED, ROOT

PYTHON_PACKAGES = ("check-jsonschema==0.39.0", "kubernetes-validate==1.37.0", "pyyaml")
NODE_PACKAGES = ("dockerfile-utils@0.16.3",)
IMAGE = ROOT / "deploy/container/Containerfile"
COMPOSE = ROOT / "deploy/container/compose.yaml"
MANIFEST = ROOT / "deploy/kubernetes/piccolo.yaml"


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--programs", type=os.path.abspath, default=ROOT / "target/release")
    parser.add_argument("--folder", type=Path, default=ROOT / "target/installing")
    options = parser.parse_args()
    python = install(options.folder, PYTHON_PACKAGES, NODE_PACKAGES)
    tools = python.parent
    pods = (*ISOLATED, python, ROOT / "tests/packaging/pods.py", options.programs)
    checks = {
        "the Containerfile": (options.folder / "node_modules/.bin/dockerfile-utils", "lint", IMAGE),
        "Compose's schema": (tools / "check-jsonschema", "--builtin-schema=compose-spec", COMPOSE),
        "Kubernetes' schema": (tools / "kubernetes-validate", "--strict", MANIFEST),
        "the nodes of Compose": (*pods, "compose", COMPOSE),
        "the nodes of Kubernetes": (*pods, "kubernetes", MANIFEST),
    }
    goals = Goals()
    project = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
    goals.holds("the image's Rust", f"FROM rust:{project['rust-version']}-" in IMAGE.read_text())
    goals.holds("the image's tag", f"image: piccolo:{project['version']}" in MANIFEST.read_text())
    for what, command in checks.items():
        goals.holds(what, subprocess.run(command).returncode == 0)
    goals.end()


if __name__ == "__main__":
    main()
