"""A `dir` that Piccolo and Valkey use in turns."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Reply
from tests.harness.waiting import PATIENCE, until

OURS = (str(PICCOLO), "redis-server")
VALKEY = (os.environ.get("PICCOLO_VALKEY", "valkey-server"),)
# Has the string `state`, with the value `old`. A checksum of zero is not checked.
OLD_FILE = b"REDIS0009\xfe\x00\x00\x05state\x03old\xff" + bytes(8)


class NotStarted(Exception):
    """Has the server's log."""


@dataclass
class Server:
    process: subprocess.Popen[bytes]
    port: int
    log: Path
    client: Client

    def __call__(self, line: str) -> Reply:
        return self.client.call(*line.split())

    def info(self, name: str) -> str:
        text = self("INFO persistence")
        assert isinstance(text, bytes)
        return text.decode().split(f"rdb_{name}:")[1].split()[0]

    def wait_for(self, name: str, value: str) -> None:
        assert until(PATIENCE, lambda: self.info(name) == value), self.log.read_text()

    def stop(self, how: str = "SIGTERM") -> None:
        if how == "SIGTERM":
            self.process.terminate()
        else:
            with contextlib.suppress(ConnectionError):
                raise AssertionError(self(how))
        assert self.process.wait(PATIENCE) == 0, self.log.read_text()


@contextlib.contextmanager
def running(
    directory: Path, *flags: str, program: Sequence[str] = OURS, port: int = 0
) -> Iterator[Server]:
    """Kills the server at the end."""
    with reserved_ports(1) as [free], tempfile.NamedTemporaryFile() as output:
        log, port = Path(output.name), port or free
        command = [*program, "--bind", "127.0.0.1", "--port", str(port), "--dir", str(directory)]
        with subprocess.Popen([*command, *flags], stdout=output, stderr=output) as process:
            try:
                until(PATIENCE, lambda: "Ready to accept" in log.read_text() or process.poll())
                if process.poll() is not None:
                    raise NotStarted(log.read_text())
                with contextlib.closing(Client(port)) as client:
                    yield Server(process, port, log, client)
            finally:
                process.kill()


def ask_file(file: Path, line: str = "GET state") -> Reply:
    """The reply of a Valkey that has loaded the file."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copy(file, Path(directory, "dump.rdb"))
        with running(Path(directory), program=VALKEY) as valkey:
            return valkey(line)
