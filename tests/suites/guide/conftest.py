"""Each test gets its own network namespace, so that examples keep their ports and stay isolated."""

import contextlib
import ctypes
import os
import subprocess

import pytest

from tests.harness.project import PICCOLO
from tests.suites.guide.reader import Reader

CLONE_NEWNET = 0x4000_0000


@pytest.fixture
def reader(tmp_path, monkeypatch):
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0, "a network namespace needs root"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    monkeypatch.setenv("PATH", str(PICCOLO.resolve().parent), prepend=os.pathsep)
    with contextlib.ExitStack() as stack:
        yield Reader(tmp_path, stack)
