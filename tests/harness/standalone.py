"""`piccolo redis-server` on a free port."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.harness.nodes import Redis, Word, running
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO


@contextlib.contextmanager
def standalone(*flags: Word, program: Word = PICCOLO) -> Iterator[Redis]:
    """Without flags it persists nothing."""
    with reserved_ports(1) as [port], tempfile.TemporaryDirectory() as folder:
        command = [program, "redis-server", "--bind", "127.0.0.1", "--port", str(port)]
        command += ["--dir", folder, "--save", "", *flags]
        with running(Redis("piccolo", command, port, Path(folder))) as server:
            yield server
