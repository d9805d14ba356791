"""A real cerializer in front of real nodes, and requests to it."""

import contextlib
import dataclasses
import http.client
import json
import os
import pathlib
import subprocess

from tests.harness import nodes
from tests.harness.ports import reserved_ports
from tests.harness.project import CERIALIZER, PICCOLO
from tests.harness.waiting import PATIENCE, until

IS_FULL = "PICCOLO_FULL" in os.environ
MIB = 1 << 20
# A body for each type of collection.
COLLECTIONS = {"hash": {"f": "v"}, "list": ["a"], "set": ["a"], "zset": [["a", 1]]}


def cluster(count, *flags):
    return nodes.cluster(PICCOLO, count, ["--shards=1", "--pin=off", nodes.UNPACED, *flags])


@dataclasses.dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self):
        return json.loads(self.body)


class Gateway(contextlib.AbstractContextManager):
    """Runs cerializer inside a `with` block, which is entered once the path `awaited` answers.

    `tls` is the client's `SSLContext`, and `log` a file for the gateway's log. With `users`,
    the default is `--users=allow`.
    """

    def __init__(self, node, *flags, token=None, awaited="/readyz", tls=None, log=None, users=True):
        self.token, self.awaited, self.tls, self.log = token, awaited, tls, log
        self.flags = [*flags, f"--nodes=127.0.0.1:{node.port}"] if node else list(flags)
        self.flags += [f"--token={token}"] if token else []
        if users and not any(flag.startswith("--users") for flag in flags):
            self.flags.append("--users=allow")

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            [self.port] = stack.enter_context(reserved_ports(1))
            self.url = f"{'https://localhost' if self.tls else 'http://127.0.0.1'}:{self.port}"
            command = [CERIALIZER, f"--listen=127.0.0.1:{self.port}", *self.flags]
            log = self.log and stack.enter_context(self.log.open("w"))
            self.process = stack.enter_context(subprocess.Popen(command, stderr=log))
            stack.callback(self.process.kill)
            if not until(PATIENCE, self.is_up):
                raise TimeoutError(f"{self.awaited} does not answer")
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def is_up(self):
        assert self.process.poll() is None, "cerializer has ended"
        with contextlib.suppress(OSError):
            return self.ask("GET", self.awaited).status == 200

    def connect(self):
        if self.tls:
            return http.client.HTTPSConnection(
                "localhost", self.port, timeout=PATIENCE, context=self.tls
            )
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)

    @contextlib.contextmanager
    def open(self, method, path, body=None, **headers):
        """Yields a response with its body unread. `If_Match=` means the header `If-Match`."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if self.token:
            headers.setdefault("Authorization", f"Bearer {self.token}")
        if isinstance(body, dict | list):
            body = json.dumps(body)
        door = self.connect()
        with contextlib.closing(door):
            door.request(method, path, body, headers)
            yield door.getresponse()

    def ask(self, method, path, body=None, **headers):
        with self.open(method, path, body, **headers) as answer:
            return Answer(answer.status, answer.headers, answer.read())

    def put(self, key, value, **headers):
        """Writes a value and returns its ETag."""
        answer = self.ask("PUT", f"/v1/kv/{key}", value, **headers)
        assert answer.status in (201, 204), answer
        return answer.headers["ETag"]

    def get(self, key, **headers):
        return self.ask("GET", f"/v1/kv/{key}", **headers)

    def batch(self, ops):
        return self.ask("POST", "/v1/batch", {"ops": ops}).json["results"]

    def metric(self, name):
        lines = self.ask("GET", "/metrics").body.decode().splitlines()
        return next(float(x.split()[1]) for x in lines if x.startswith(f"cerializer_{name} "))

    def resident_bytes_peak(self):
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) << 10


def op(name, key, **fields):
    return {"op": name, "key": key, **fields}


def statuses(results):
    return [result["status"] for result in results]
