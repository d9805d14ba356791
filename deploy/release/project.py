"""The checkout that is released, and the tools that run in it."""

import importlib.util
import os
import subprocess
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
PROGRAMS = ("piccolo", "cerializer", "loadgen")
PACKAGE_FLAGS = [f"--package=piccolo-{name}" for name in ("engine", "cerializer", "loadgen")]


class ReleaseError(Exception):
    """A reason to make no archive."""


def output(*command: str | Path) -> str:
    # readelf translates its output.
    variables = os.environ | {"LC_ALL": "C"}
    return subprocess.check_output(command, cwd=ROOT, env=variables, encoding="utf-8").strip()


def rust_target(arch: str) -> str:
    return f"{arch}-unknown-linux-gnu"


def zig_folder() -> Path:
    package = importlib.util.find_spec("ziglang")
    if not package or not package.origin:
        raise ReleaseError("Zig is missing: run pip install -r deploy/release/requirements.txt")
    return Path(package.origin).parent
