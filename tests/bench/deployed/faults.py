"""The time of a failover, and the acknowledged writes that it loses, beside a Valkey Cluster.

Each measurement gets a new cluster on three hosts. Clients increment their own counters directly at
the leader or primary on the last host, until that host fails. The failover ends when the other
hosts have acknowledged writes to keys that the failed host led. A counter's last acknowledged
value, less the value that these hosts then return, is the number of its lost writes.
"""

import contextlib
import functools
import itertools
import random
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from tests.bench.deployed import servers
from tests.bench.deployed.network import Network
from tests.bench.deployed.operations import Command
from tests.bench.deployed.results import (
    CRASH,
    DEFAULT_TIMEOUT,
    FAULTS,
    PARTITION,
    PICCOLO,
    SHORT_TIMEOUT,
    fault_row,
)
from tests.bench.deployed.servers import Address, connect
from tests.bench.samples import Sample
from tests.harness.nodes import Server
from tests.harness.resp import Client, Refused, Reply, encode
from tests.harness.waiting import PATIENCE, until

# The short one is as long as a grant of Piccolo's leases, after which a follower campaigns.
NODE_TIMEOUTS_MS = {SHORT_TIMEOUT: 1000, DEFAULT_TIMEOUT: 15_000}
WRITERS = 16
# Piccolo elects a leader for each slot, so one key would not show the end of a failover.
PROBED_KEYS = 64
# Random, so that a fault has no fixed phase in the servers' heartbeats.
LOAD_SECONDS = (0.5, 1.0)
POLL_SECONDS = 0.01


class Subject(NamedTuple):
    # Redirects all keys that the last host does not lead.
    leader: Address
    # The processes of the last host.
    victims: Sequence[Server]
    # Where cluster clients reach the other hosts.
    others: Sequence[Address]
    # Another host's port that forwards commands to the leader.
    forwarder: Address | None = None


Launcher = Callable[[], contextlib.AbstractContextManager[Subject]]


def measure(network: Network, piccolo: str, valkey: str, rounds: int) -> Iterator[Sample]:
    """Only the first round has a partition, and Valkey's default timeout, which takes long."""
    launchers: dict[str, Launcher] = {PICCOLO: functools.partial(_piccolo, network, piccolo)}
    for name, millis in NODE_TIMEOUTS_MS.items():
        launchers[name] = functools.partial(_valkey, network, valkey, millis)
    cases = [*itertools.product((CRASH, PARTITION), launchers)]
    cases += [(CRASH, PICCOLO), (CRASH, SHORT_TIMEOUT)] * (rounds - 1)
    for fault, name in cases:
        with launchers[name]() as subject:
            figures = _fail(network, subject, fault)
        network.cut(network.servers[-1], [])
        yield Sample(workload=fault_row(fault, name), server=FAULTS, figures=figures)


@contextlib.contextmanager
def _piccolo(network: Network, program: str) -> Iterator[Subject]:
    with servers.piccolo([program], network.servers, 1, flags=servers.UNPACED) as [cluster]:
        *others, leader = ((node.ip, node.ports["cluster-client"]) for node in cluster.nodes)
        yield Subject(leader, cluster.nodes[-1:], others, cluster.addresses[0])


@contextlib.contextmanager
def _valkey(network: Network, program: str, node_timeout_ms: int) -> Iterator[Subject]:
    with servers.valkey_shards([program], network.servers, node_timeout_ms) as by_host:
        *unharmed, last = network.servers
        others = [(host.address, it.port) for host in unharmed for it in by_host[host]]
        yield Subject((last.address, by_host[last][0].port), by_host[last], others)


class _Writer:
    """Increments a counter, one request at a time, until its first error."""

    def __init__(self, client: Client, key: str) -> None:
        self.client, self.key, self.acknowledged = client, key, 0

    def run(self) -> None:
        with contextlib.suppress(Refused, OSError):
            while True:
                self.acknowledged = _number(self.client.call("INCR", self.key))

    def stop(self) -> None:
        with contextlib.suppress(OSError):
            self.client.socket.shutdown(socket.SHUT_RDWR)


def _fail(network: Network, subject: Subject, fault: str) -> dict[str, float]:
    keys = _led_keys(subject.leader, WRITERS + PROBED_KEYS + 1)
    with contextlib.ExitStack() as stack:
        others = [stack.enter_context(connect(address)) for address in subject.others]
        writers = [_Writer(stack.enter_context(connect(subject.leader)), k) for k in keys[:WRITERS]]
        forwarder = subject.forwarder and stack.enter_context(connect(subject.forwarder))
        pool = stack.enter_context(ThreadPoolExecutor(WRITERS + 1))
        for writer in writers:
            stack.callback(writer.stop)
        began, running = time.monotonic(), [pool.submit(writer.run) for writer in writers]
        time.sleep(random.uniform(*LOAD_SECONDS))
        if any(it.done() for it in running):
            raise SystemExit("a write has failed before the fault: use an idle machine")
        *unharmed, host = network.servers
        network.cut(host, unharmed + (network.clients if fault == CRASH else []))
        failed_at, written = time.monotonic(), sum(it.acknowledged for it in writers)
        for victim in subject.victims if fault == CRASH else []:
            victim.process.kill()

        def seconds_until_written(clients: Sequence[Client], keys: Sequence[str]) -> float:
            _served(clients, [("SET", key, 1) for key in keys])
            return time.monotonic() - failed_at

        forwarded = forwarder and pool.submit(seconds_until_written, [forwarder], keys[-1:])
        figures = {"seconds": seconds_until_written(others, keys[WRITERS:-1])}
        if forwarded:
            figures["forwarded_seconds"] = forwarded.result()
        kept = _served(others, [("GET", writer.key) for writer in writers])
    lost = sum(max(0, it.acknowledged - _number(kept["GET", it.key])) for it in writers)
    return figures | {"lost": lost, "per_second": written / (failed_at - began)}


def _number(reply: Reply) -> int:
    assert not isinstance(reply, list), reply
    return int(reply or 0)


def _led_keys(leader: Address, count: int) -> list[str]:
    with connect(leader) as client:
        led = _successes(client, [("EXISTS", f"key:{number}") for number in range(5 * count)])
    if len(led) < count:
        raise SystemExit("the last host leads too few slots: use an idle machine")
    return [str(key) for _, key in led][:count]


def _served(clients: Sequence[Client], commands: Sequence[Command]) -> dict[Command, Reply]:
    """Offers the commands to each server in turn, until each command has succeeded on one."""
    replies: dict[Command, Reply] = {}

    def are_all_served() -> bool:
        for client in clients:
            replies.update(_successes(client, [it for it in commands if it not in replies]))
        return len(replies) == len(commands)

    if not until(PATIENCE, are_all_served, POLL_SECONDS):
        raise TimeoutError(f"no failover within {PATIENCE} s")
    return replies


def _successes(client: Client, commands: Sequence[Command]) -> dict[Command, Reply]:
    replies = {}
    client.socket.sendall(b"".join(encode(*command) for command in commands))
    for command in commands:
        with contextlib.suppress(Refused):
            replies[command] = client.reply()
    return replies
