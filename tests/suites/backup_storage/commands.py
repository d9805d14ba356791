"""Runs `piccolo backup` and `piccolo restore` against a node and an S3 server."""

import contextlib
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

from tests.harness.project import PICCOLO
from tests.harness.resp import Client
from tests.harness.s3 import S3, SECRET
from tests.harness.waiting import PATIENCE

VALUE = b"compressible " * 10_000


@dataclass
class Setup:
    """A node whose key `k` has `VALUE`, and an S3 server."""

    s3: S3
    address: str
    client: Client

    def run(
        self, line: str, stdin: bytes = b"", /, **env: str
    ) -> subprocess.CompletedProcess[bytes]:
        nodes = dict.fromkeys(("PICCOLO_BACKUP_FROM", "PICCOLO_RESTORE_TO"), self.address)
        command, env = [str(PICCOLO), *line.split()], self.s3.environment() | nodes | env
        return subprocess.run(
            command, input=stdin, env=env, capture_output=True, timeout=PATIENCE, check=False
        )

    def succeeds(self, line: str, stdin: bytes = b"", /, **env: str) -> bytes:
        result = self.run(line, stdin, **env)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def fails(self, line: str, code: int, cause: str, stdin: bytes = b"", /, **env: str) -> None:
        result = self.run(line, stdin, **env)
        text = result.stderr.decode()
        [error] = [it for it in text.splitlines() if not re.match(r"\w+ing\b", it)]
        print(error)
        assert (result.returncode, cause in error) == (code, True)
        assert not re.search(f"{SECRET}|X-Amz", text)

    def restored(self, location: str, stdin: bytes = b"", /, **env: str) -> object:
        self.client.call("FLUSHALL")
        self.succeeds(f"restore {location}", stdin, **env)
        return self.client.call("GET", "k")

    @contextlib.contextmanager
    def recorder(self, line: str, /, **env: str) -> Iterator[None]:
        command = [str(PICCOLO), "backup", "--follow", "--from", self.address, *line.split()]
        with subprocess.Popen(command, env=self.s3.environment() | env) as process:
            try:
                yield
            finally:
                process.terminate()

    def names(self, prefix: str) -> list[str]:
        listing = self.s3.request("GET", "?list-type=2").decode()
        return sorted(re.findall(f"<Key>{prefix}/(.*?)</Key>", listing))
