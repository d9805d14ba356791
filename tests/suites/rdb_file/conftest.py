"""The faults that the tests of saves share."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.preload import Preload


@pytest.fixture
def preload(tmp_path_factory: pytest.TempPathFactory) -> Preload:
    return Preload(tmp_path_factory.mktemp("preload") / "preload.so")


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", tmp_path], check=True)
