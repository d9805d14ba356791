"""Piccolo and Valkey on the hosts of a delayed network. All sync their logs once a second."""

import contextlib
import dataclasses
import itertools
import json
import secrets
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.bench import valkey_cluster
from tests.bench.deployed.network import Host
from tests.bench.valkey_cluster import Member
from tests.harness.namespaces import HostedNode
from tests.harness.nodes import PORT_FLAGS, Node, Server, Word, running, settle, supervised
from tests.harness.resp import Client
from tests.harness.waiting import PATIENCE, until

Address = tuple[str, int]

PASSWORD = secrets.token_hex(16)
# These shorten a cluster's start, but also any later move of leaders.
UNPACED = ("--move-steps-per-second=0", "--move-slots-max=1024")
# A start is partly waiting, but too many at once overload the machine.
CONCURRENT_STARTS = 2
# Each deployment has its own ports, so that all can share the hosts.
_PORTS = itertools.count(7000, len(PORT_FLAGS))


@dataclasses.dataclass(frozen=True)
class Deployment:
    # Where clients connect.
    addresses: Sequence[Address]
    # Whether a client must send WAIT to learn that a second host has its write.
    needs_wait: bool = False
    nodes: Sequence[Node] = ()

    def addresses_for(self, clients: int, first: int = 0) -> list[Address]:
        """Spreads the clients evenly over the nodes."""
        return [self.addresses[(first + n) % len(self.addresses)] for n in range(clients)]

    def through_one_node(self) -> "Deployment":
        """Not the cluster's creator, which could be favored."""
        return dataclasses.replace(self, addresses=self.addresses[-1:])

    def slow_nodes(self) -> int:
        """How many nodes have handed over their slots, which distorts every figure."""
        status, body = self.nodes[0].admin("/v1/cluster")
        assert status == 200, body
        return len(json.loads(body).get("slow_nodes", []))

    def led_percent(self) -> float:
        """The largest share of all slots that any node leads."""
        return 100 * max(node.metrics()["piccolo_slots_led"] for node in self.nodes) / 16384


@contextlib.contextmanager
def connect(address: Address) -> Iterator[Client]:
    ip, port = address
    with contextlib.closing(Client(port, ip)) as client:
        client.call("AUTH", PASSWORD)
        yield client


@contextlib.contextmanager
def piccolo(
    program: Sequence[Word],
    hosts: Sequence[Host],
    shards: int,
    count: int = 1,
    flags: Sequence[str] = (),
    has_zones: bool = False,
) -> Iterator[list[Deployment]]:
    """`count` settled clusters."""
    command = [*program, "serve", f"--shards={shards}", "--pin=off", f"--requirepass={PASSWORD}"]
    with contextlib.ExitStack() as stack:
        clusters: list[Deployment] = []
        while starts := min(CONCURRENT_STARTS, count - len(clusters)):
            for _ in range(starts):
                clusters.append(stack.enter_context(_started([*command, *flags], hosts, has_zones)))
            for cluster in clusters[-starts:]:
                settle(cluster.nodes)
        if not until(PATIENCE, lambda: not any(cluster.slow_nodes() for cluster in clusters)):
            raise SystemExit(f"a node is still slow after {PATIENCE} s: use an idle machine")
        yield clusters


@contextlib.contextmanager
def _started(
    command: Sequence[Word], hosts: Sequence[Host], has_zones: bool
) -> Iterator[Deployment]:
    port = next(_PORTS)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        nodes: list[Node] = []
        for number, host in enumerate(hosts, 1):
            node = HostedNode(f"n{number}", command, host, port, Path(folder))
            kind = "members" if "--cache" in command else "data"
            node.command.append(f"--{kind}-dir={folder}/{node.name}")
            if has_zones:
                node.command.append(f"--zone=zone-{host.zone}")
            node.start(nodes[0] if nodes else None)
            nodes.append(stack.enter_context(supervised(node)))
        yield Deployment([(node.ip, node.port) for node in nodes], nodes=nodes)


@contextlib.contextmanager
def valkey(program: Sequence[Word], hosts: Sequence[Host]) -> Iterator[Deployment]:
    """A primary on the first host, and a replica that is in sync on each other host."""
    primary, port, replicas = hosts[0].address, next(_PORTS), len(hosts) - 1
    with contextlib.ExitStack() as stack:
        for host in hosts:
            flags = [] if host.address == primary else ["--replicaof", primary, str(port)]
            stack.enter_context(_valkey_server(program, host, port, flags))
        with connect((primary, port)) as client:
            probe = [("SET", "probe", 1), ("WAIT", replicas, 100)]
            if not until(PATIENCE, lambda: client.call_all(probe)[1] == b"%d" % replicas):
                raise TimeoutError(f"Valkey's replicas are not in sync after {PATIENCE} s")
        yield Deployment([(primary, port)], needs_wait=replicas > 0)


@contextlib.contextmanager
def valkey_shards(
    program: Sequence[Word], hosts: Sequence[Host], node_timeout_ms: int
) -> Iterator[dict[Host, list[Server]]]:
    """A Valkey Cluster. Each host runs a primary, and then a replica of each other primary."""
    flags = ["--cluster-enabled", "yes", "--cluster-node-timeout", str(node_timeout_ms)]
    by_host: dict[Host, list[Server]] = {host: [] for host in hosts}
    shards: list[list[Member]] = [[] for _ in hosts]
    with contextlib.ExitStack() as stack:
        for rank, (number, host) in itertools.product(range(len(hosts)), enumerate(hosts)):
            port = next(_PORTS)
            server = _valkey_server(program, host, port, [*flags, "--cluster-port", str(port + 1)])
            by_host[host].append(stack.enter_context(server))
            shards[number - rank].append(Member(port, host.address, PASSWORD))
        valkey_cluster.create(shards)
        yield by_host


@contextlib.contextmanager
def _valkey_server(
    program: Sequence[Word], host: Host, port: int, flags: Sequence[str]
) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        command = [*program, "--bind", "127.0.0.1", host.address, "--port", str(port)]
        command += ["--dir", folder, "--save", "", "--appendonly", "yes"]
        command += ["--requirepass", PASSWORD, "--masterauth", PASSWORD]
        command += ["--repl-diskless-sync-delay", "0", *flags]
        with host.entered():
            server = stack.enter_context(running(Server("valkey", command, port, Path(folder))))
        yield server
