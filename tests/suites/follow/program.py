"""Runs `piccolo import`."""

import contextlib
import os
import signal
import subprocess
import uuid

import pytest

from tests.harness.nodes import Server
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import send

SERVERS = {
    "redis7": "redis-server",
    "redis8": os.environ.get("PICCOLO_REDIS_8"),
    "valkey": os.environ.get("PICCOLO_VALKEY"),
}
IS_FULL = "PICCOLO_FOLLOW_KEYS" in os.environ
slow = pytest.mark.skipif(not IS_FULL, reason="runs if PICCOLO_FOLLOW_KEYS is set")


def command(source, target, *flags, to_database=""):
    to = f"--to=127.0.0.1:{target.port}/{to_database}"
    return [PICCOLO, "import", f"redis://127.0.0.1:{source.port}", to, *flags]


def run(words, code, text):
    done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE)
    output = done.stdout + done.stderr
    assert done.returncode == code and text in output, output
    return output


def catch_up(source, target, key="marker"):
    """Waits until the target has the source's earlier writes."""
    # A marker can overtake writes of its own batch, but the second is in a later batch.
    for _ in range(2):
        value = uuid.uuid4().hex
        send(source, f"SET {key} {value}")
        assert until(PATIENCE, lambda value=value: send(target, f"GET {key}") == value.encode())


class Follower(Server):
    def awaits(self, text, count=1):
        def is_printed():
            return self.log.read_text().count(text) >= count

        until(5 * PATIENCE, lambda: is_printed() or self.process.poll() is not None)
        assert is_printed()

    def interrupt(self):
        self.process.send_signal(signal.SIGINT)

    def exits(self, code, text):
        assert self.process.wait(5 * PATIENCE) == code
        assert text in self.log.read_text().splitlines()[-1]

    def cut_over(self):
        self.interrupt()
        self.exits(0, "the cut-over is safe")

    @contextlib.contextmanager
    def paused(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)
        yield
        self.process.send_signal(signal.SIGCONT)
