"""Starts `piccolo redis-server`."""

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.harness.nodes import Server, Word, supervised
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until

PROGRAM: Sequence[Word] = (PICCOLO, "redis-server")
READY = "Ready to accept connections"


@contextlib.contextmanager
def started(
    folder: Path, *options: Word, program: Sequence[Word] = PROGRAM, port_option: str = "--port"
) -> Iterator[Server]:
    """A server that may not be ready yet."""
    with reserved_ports(1) as [port]:
        command = [*program, "--bind", "127.0.0.1", "--dir", folder, port_option, str(port)]
        server = Server("server", [*command, *options], port, folder)
        server.log.unlink(missing_ok=True)
        server.start()
        with supervised(server):
            yield server


def logs(server: Server, text: str = READY) -> bool:
    """Waits for `text` in the server's output, or for its exit."""
    until(PATIENCE, lambda: server.process.poll() is not None or text in server.log.read_text())
    return text in server.log.read_text()
