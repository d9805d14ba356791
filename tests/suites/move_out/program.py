"""Runs a move, and its cut-over."""

import contextlib
import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.harness.nodes import UNPACED, Server, supervised
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

VALKEY = os.environ.get("PICCOLO_VALKEY") or "valkey-server"
NODE_FLAGS = ("--pin=off", UNPACED)
IN_SYNC = "(?m)^in sync"


class Move(Server):
    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def has_printed(self, pattern: str) -> bool:
        return re.search(pattern, self.log.read_text()) is not None

    def awaits(self, pattern: str = IN_SYNC, seconds: float = PATIENCE) -> None:
        until(seconds, lambda: self.has_printed(pattern) or self.has_exited())
        assert self.has_printed(pattern), f"the move has not printed {pattern}"

    def exits(self, code: int) -> None:
        assert self.process.wait(PATIENCE) == code, self.log.read_text()


@contextlib.contextmanager
def moving(
    source: Server, target: Server, *flags: str, source_login: str = "", target_login: str = ""
) -> Iterator[Move]:
    """A login is `USER:PASSWORD@`."""
    with following(
        f"redis://{source_login}127.0.0.1:{source.port}",
        f"redis://{target_login}127.0.0.1:{target.port}",
        *flags,
    ) as move:
        yield move


@contextlib.contextmanager
def following(source_url: str, target_url: str, *flags: str) -> Iterator[Move]:
    words = ["import", "--follow", source_url, f"--to={target_url}", *flags]
    with tempfile.TemporaryDirectory() as folder:
        move = Move("move", [PICCOLO, *words], 0, Path(folder))
        move.start()
        with supervised(move):
            yield move


def set_read_only(node: Server, value: str = "yes") -> None:
    with contextlib.closing(node.connect()) as client:
        client.call_patiently("CONFIG", "SET", "read-only", value)


def refuses_writes(node: Server) -> bool:
    with contextlib.closing(node.connect()) as client:
        try:
            client.call_patiently("SET", "after-the-cut-over", 1)
        except Refused as refusal:
            return str(refusal).startswith("READONLY")
    return False
