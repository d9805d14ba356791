"""What is saved of each section: its samples, and the machine and programs that produced them."""

import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import TypedDict

from tests.bench.samples import Sample
from tests.harness.project import CERIALIZER, LOADGEN, PICCOLO, ROOT


class Setup(TypedDict):
    """All sections of a page must agree in this."""

    cpu: str
    cores: int
    memory_gib: int
    kernel: str
    versions: dict[str, str]
    # Identifies the build, which the checkout's commit cannot do with PICCOLO_BIN.
    piccolo_sha256: str
    profile: str
    is_quick: bool


class Result(TypedDict):
    setup: Setup
    # UTC, in ISO 8601.
    began: str
    commit: str
    seconds: float
    stolen_seconds: float
    commands: list[str]
    samples: list[Sample]


class SavedResults:
    """A folder with a file for each finished section."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder

    def save(self, name: str, result: Result) -> None:
        # An interruption must not leave half a file.
        partial = self._file(name).with_suffix(".partial")
        partial.write_text(json.dumps(result, indent=1))
        partial.replace(self._file(name))

    def discard(self, names: Iterable[str]) -> None:
        for name in names:
            self._file(name).unlink(missing_ok=True)

    def load(self, names: Iterable[str]) -> dict[str, Result]:
        files = {name: self._file(name) for name in names}
        return {name: json.loads(file.read_text()) for name, file in files.items() if file.exists()}

    def missing(self, names: list[str], setup: Setup) -> list[str]:
        """The sections without a result from this build and machine."""
        saved = self.load(names)
        return [name for name in names if name not in saved or saved[name]["setup"] != setup]

    def _file(self, name: str) -> Path:
        return self.folder / f"{name}.json"


def current_setup(valkey: str, redis: str, is_quick: bool) -> Setup:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    versions = {path.name: _version(path) for path in (PICCOLO, CERIALIZER, LOADGEN)}
    versions |= {"Valkey": _version(valkey), "Redis": _version(redis)}
    versions |= {"redis-benchmark": _version("redis-benchmark")}
    # webdis has no flag for its version: with any argument it starts a server.
    versions |= {name: _debian_version(name) for name in ("webdis", "wrk") if shutil.which(name)}
    return Setup(
        cpu=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        kernel=f"{platform.system()} {platform.release()}",
        versions=versions,
        piccolo_sha256=hashlib.sha256(PICCOLO.read_bytes()).hexdigest(),
        profile=PICCOLO.parent.name,
        is_quick=is_quick,
    )


def current_commit() -> str:
    commit = output("git", "rev-parse", "--short=8", "HEAD")
    changes = output("git", "status", "--porcelain", "--untracked-files=no", "--", ":!*.md")
    return f"{commit or 'unknown'}{', with uncommitted changes' if changes else ''}"


def output(*command: str | Path) -> str:
    """Empty if the program is missing or fails."""
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return ""
    return done.stdout.strip()


def _version(program: str | Path) -> str:
    if not (found := re.search(r"\d+\.\d+\S*", output(program, "--version"))):
        raise SystemExit(f"`{program} --version` prints no version: check the path")
    return found[0]


def _debian_version(package: str) -> str:
    found = re.match(r"[\d.]+", output("dpkg-query", "--show", "--showformat=${Version}", package))
    return found[0] if found else "of unknown version"
