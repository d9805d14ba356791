"""Runs loadgen while a test acts on its servers."""

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

from tests.harness.nodes import Server, Word
from tests.harness.project import LOADGEN
from tests.harness.waiting import PATIENCE, until

MODELS = ("register", "counter", "queue", "transfer")
ALL_MODELS = "--model=" + ",".join(MODELS)


def url(server: Server) -> str:
    return f"resp://127.0.0.1:{server.port}"


def loadgen(*words: Word) -> subprocess.CompletedProcess[str]:
    return subprocess.run([LOADGEN, *words], capture_output=True, text=True, timeout=PATIENCE)


@contextlib.contextmanager
def verifying(*words: Word) -> Iterator[subprocess.Popen[str]]:
    """A `loadgen verify` that writes until `finish`."""
    command = [LOADGEN, "verify", "--duration=1h", "--format=json", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def finish(process: subprocess.Popen[str]) -> tuple[int, dict[str, Any]]:
    """The exit code and the findings, after the final read-back."""
    process.send_signal(signal.SIGINT)
    output, _ = process.communicate(timeout=PATIENCE)
    return process.returncode, json.loads(output)


def await_commands(server: Server, count: int) -> None:
    """Waits until other clients have sent this many more commands."""
    with contextlib.closing(server.connect()) as client:
        totals: list[int] = []

        def has_enough() -> bool:
            info = client.call("INFO", "stats")
            assert isinstance(info, bytes)
            totals.append(int(info.split(b"total_commands_processed:")[1].split()[0]))
            return totals[-1] - totals[0] - len(totals) >= count

        assert until(PATIENCE, has_enough)
