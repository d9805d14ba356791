"""Paths of the repository and of the programs under test."""

import os
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()


def _path(variable: str, default: str) -> Path:
    return Path(os.environ.get(variable) or TARGET / default).absolute()


PICCOLO = _path("PICCOLO_BIN", "release/piccolo")
CERIALIZER = _path("PICCOLO_CERIALIZER", "release/cerializer")
LOADGEN = _path("PICCOLO_LOADGEN", "release/loadgen")
FLOOR = _path("PICCOLO_FLOOR", "release/examples/floor")
# Any program with the flags of redis-server, such as valkey-server.
REDIS_SERVER = os.environ.get("PICCOLO_REDIS_SERVER") or "redis-server"
# A second baseline for the benchmark of commands, such as a current Redis beside Valkey.
SECOND_REDIS_SERVER = os.environ.get("PICCOLO_SECOND_REDIS_SERVER")
# The library of valkey-json, which the benchmark of documents loads into REDIS_SERVER.
JSON_MODULE = os.environ.get("PICCOLO_JSON_MODULE")
WEED = _path("PICCOLO_WEED", "tools/seaweedfs/bin/weed")
NODE_MODULES = _path("PICCOLO_NODE_MODULES", "node/node_modules")

_PACKAGE = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
VERSION: str = _PACKAGE["version"]
RUST_VERSION: str = _PACKAGE["rust-version"]
