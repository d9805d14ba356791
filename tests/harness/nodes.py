"""The launcher of real servers on loopback: Piccolo nodes and clusters, and redis-server."""

import base64
import contextlib
import http.client
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TypeVar

from tests.harness.ports import reserved_ports
from tests.harness.project import REDIS_SERVER
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE, until

Word = str | Path

PORT_FLAGS = ("client", "cluster-client", "peer", "admin")
DEFAULT_REPLICAS = 3
# Saves 10 s while three nodes form a cluster.
UNPACED = "--move-steps-per-second=0"
# Only a guard against a hang, also with unoptimized programs on a busy machine.
READY_SECONDS_MAX = 180
# Of each server's log, when something has failed.
SHOWN_LINES_MAX = 40
# The flags and variables that decide which directory a node has.
DIRECTORY_SETTING = re.compile(
    r"(--|PICCOLO_)(data.dir|members.dir|config|compatible.with)(=|$)", re.IGNORECASE
)


class Server:
    """A process that listens at `port`. It keeps its command and its log across restarts."""

    process: subprocess.Popen[bytes]

    def __init__(self, name: str, command: Sequence[Word], port: int, folder: Path) -> None:
        self.name, self.command, self.port, self.folder = name, list(command), port, folder
        self.log = folder / f"{name}.log"

    def start(self) -> None:
        self._spawn(self.command)

    def _spawn(self, command: Sequence[Word]) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self) -> None:
        """Sends SIGTERM, and waits for the exit."""
        self.process.terminate()
        self.process.wait()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def connect(self) -> Client:
        return Client(self.port)

    def is_ready(self) -> bool:
        """Raises if the process has exited."""
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has exited with status {self.process.returncode}")
        try:
            return self._probe()
        except (OSError, Refused):
            return False

    def _probe(self) -> bool:
        socket.create_connection(("127.0.0.1", self.port), PATIENCE).close()
        return True

    def await_ready(self) -> None:
        if not until(READY_SECONDS_MAX, self.is_ready):
            raise TimeoutError(f"{self.name} is not ready after {READY_SECONDS_MAX} s")

    def show_log(self) -> None:
        for line in self.log.read_text(errors="replace").splitlines()[-SHOWN_LINES_MAX:]:
            print(f"{self.name}: {line}", file=sys.stderr)


class Redis(Server):
    """One redis-server."""

    def _probe(self) -> bool:
        with contextlib.closing(self.connect()) as client:
            return client.call("PING") == b"PONG"


class Node(Server):
    """One `piccolo serve`. `program` is its command without name and addresses.

    Unless the command decides otherwise, each start gets a new `--members-dir`: the node keeps no
    keys on disk, and remembers nothing. The released program then has no directory at all.
    """

    def __init__(
        self,
        name: str,
        program: Sequence[Word],
        ports: Sequence[int],
        folder: Path,
        ip: str = "127.0.0.1",
    ) -> None:
        self.program, self.ports = list(program), dict(zip(PORT_FLAGS, ports, strict=True))
        self.ip = ip
        # At any other address, the admin port would need a token.
        ips = dict.fromkeys(PORT_FLAGS, ip) | {"admin": "127.0.0.1"}
        addresses = [f"--{flag}={ips[flag]}:{port}" for flag, port in self.ports.items()]
        command = [*program, f"--name={name}", *addresses]
        super().__init__(name, command, self.ports["client"], folder)

    def start(self, seed: "Node | None" = None) -> None:
        """Joins the cluster of `seed`, or creates one."""
        entry = f"--join={seed.ip}:{seed.ports['peer']}" if seed else "--create"
        self._spawn([*self.command, entry])

    def _spawn(self, command: Sequence[Word]) -> None:
        words = [str(word) for word in command]
        is_released = os.environ.get("PICCOLO_RELEASED") in words
        if not (is_released or any(map(DIRECTORY_SETTING.match, words))):
            words.append(f"--members-dir={tempfile.mkdtemp(prefix='members-', dir=self.folder)}")
        super()._spawn(words)

    def connect(self) -> Client:
        return Client(self.port, self.ip)

    def admin(self, path: str, method: str = "GET") -> tuple[int, str]:
        """Status and body of a request to the admin port."""
        address = ("127.0.0.1", self.ports["admin"])
        connection = http.client.HTTPConnection(*address, timeout=PATIENCE)
        if (cert := self._flag("--tls-cert")) and self._flag("--tls-mode") in (None, "require"):
            context = ssl.create_default_context(cafile=self._flag("--tls-ca"))
            context.load_cert_chain(cert, self._flag("--tls-key"))
            connection = http.client.HTTPSConnection(*address, timeout=PATIENCE, context=context)
        login = base64.b64encode(self.admin_login().encode()).decode()
        headers = {} if method == "GET" else {"Authorization": f"Basic {login}"}
        with contextlib.closing(connection):
            connection.request(method, path, headers=headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    def admin_login(self) -> str:
        """USER:PASSWORD for a change at the admin port."""
        return f"default:{self._flag('--requirepass') or ''}"

    def metrics(self) -> dict[str, float]:
        """Each series by its name with its labels."""
        lines = self.admin("/metrics")[1].splitlines()
        series = (line.rsplit(" ", 1) for line in lines if line and line[0] != "#")
        return {name: float(value) for name, value in series}

    def replicas(self) -> int:
        return int(self._flag("--replicas") or DEFAULT_REPLICAS)

    def _flag(self, name: str) -> str | None:
        flags = (str(word).partition("=") for word in self.program)
        return next((value for flag, _, value in flags if flag == name), None)

    def _probe(self) -> bool:
        return self.admin("/readyz")[0] == 200


AnyServer = TypeVar("AnyServer", bound=Server)


@contextlib.contextmanager
def supervised(server: AnyServer) -> Iterator[AnyServer]:
    """Kills a started server when the block ends, and shows its log if the block has failed."""
    try:
        yield server
    except Exception:
        server.show_log()
        raise
    finally:
        server.kill()


@contextlib.contextmanager
def _node(
    name: str, program: Sequence[Word], seed: Node | None, has_disk: bool = False
) -> Iterator[Node]:
    with reserved_ports(len(PORT_FLAGS)) as ports, tempfile.TemporaryDirectory() as folder:
        node = Node(name, program, ports, Path(folder))
        if has_disk:
            node.command.append(f"--data-dir={folder}/data")
        node.start(seed)
        with supervised(node):
            yield node


@contextlib.contextmanager
def cluster(
    piccolo: Word,
    count: int,
    flags: Sequence[str] = (),
    inside: Sequence[str] = (),
    has_disks: bool = False,
    zones: Sequence[str] = (),
) -> Iterator[list[Node]]:
    """A settled cluster. `inside` is a command that wraps each node, such as prlimit."""
    program = [*inside, piccolo, "serve", *flags]
    with contextlib.ExitStack() as stack:
        nodes: list[Node] = []
        for number in range(count):
            seed = nodes[0] if nodes else None
            zone = [f"--zone={zones[number % len(zones)]}"] if zones else []
            node = _node(f"n{number}", [*program, *zone], seed, has_disks)
            nodes.append(stack.enter_context(node))
        settle(nodes)
        yield nodes


def joining(
    seed: Node, name: str = "newcomer", has_disk: bool = False
) -> contextlib.AbstractContextManager[Node]:
    """One more node with the program and flags of `seed`. It has only just been started."""
    return _node(name, seed.program, seed, has_disk)


def settle(nodes: Sequence[Node]) -> None:
    """Waits until all nodes are ready, and no slot migrates or lacks a replica that it can have."""
    unsettled = ["moving", "waiting"]
    if len(nodes) >= nodes[0].replicas():
        unsettled.append("short_of_copies")

    def is_settled(node: Node) -> bool:
        if not node.is_ready():
            return False
        metrics = node.metrics()
        return not any(metrics[f"piccolo_slots_{state}"] for state in unsettled)

    if not until(READY_SECONDS_MAX, lambda: all(map(is_settled, nodes))):
        raise TimeoutError(f"the nodes are not ready after {READY_SECONDS_MAX} s")


@contextlib.contextmanager
def running(server: AnyServer) -> Iterator[AnyServer]:
    """Starts any server, and waits until it is ready."""
    server.start()
    with supervised(server):
        server.await_ready()
        yield server


@contextlib.contextmanager
def redis_server(*flags: str, program: Word = REDIS_SERVER) -> Iterator[Redis]:
    """A redis-server with as many databases as a node. Without flags it persists nothing."""
    with reserved_ports(1) as [port], tempfile.TemporaryDirectory() as folder:
        command = [program, "--bind", "127.0.0.1", "--port", str(port), "--dir", folder]
        command += ["--databases", "32", "--save", "", *flags]
        with running(Redis("redis-server", command, port, Path(folder))) as redis:
            yield redis


@contextlib.contextmanager
def redis_cluster_node(program: Word = REDIS_SERVER) -> Iterator[Redis]:
    """A server that can join a Redis Cluster."""
    flags = ["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0", "--databases", "1"]
    with (
        reserved_ports(1) as [bus_port],
        redis_server(*flags, "--cluster-port", str(bus_port), program=program) as server,
    ):
        yield server


@contextlib.contextmanager
def redis_cluster(
    primaries: int, replicas_each: int, program: Word = REDIS_SERVER
) -> Iterator[list[Redis]]:
    """A Redis Cluster whose replicas are all in sync. The primaries come first."""
    with contextlib.ExitStack() as stack:
        count = primaries * (1 + replicas_each)
        servers = [stack.enter_context(redis_cluster_node(program)) for _ in range(count)]
        create = ["redis-cli", "--cluster", "create", *(f"127.0.0.1:{it.port}" for it in servers)]
        create += ["--cluster-replicas", str(replicas_each), "--cluster-yes"]
        subprocess.run(create, check=True, capture_output=True, timeout=READY_SECONDS_MAX)

        def is_ready(primary: Redis) -> bool:
            with contextlib.closing(primary.connect()) as client:
                state = str(client.call_all([("CLUSTER", "INFO"), ("INFO", "replication")]))
            return "cluster_state:ok" in state and state.count("state=online") == replicas_each

        if not until(READY_SECONDS_MAX, lambda: all(map(is_ready, servers[:primaries]))):
            raise TimeoutError(f"the Redis Cluster is not ready after {READY_SECONDS_MAX} s")
        yield servers
