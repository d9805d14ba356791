"""With `local-reads`, no read is stale during pauses, partitions and kills. Needs root."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.bench.deployed import servers
from tests.bench.deployed.network import delayed_network
from tests.harness.namespaces import HostedNode
from tests.harness.nodes import Node, settle
from tests.harness.project import PICCOLO
from tests.harness.reads import Reads, count_reads
from tests.harness.resp import FAILOVER_ERRORS, Client, Refused, encode
from tests.harness.waiting import PATIENCE, until
from tests.suites.guide.test_settings import piccolo
from tests.suites.loadgen.program import ALL_MODELS, finish, verifying
from tests.suites.rest.gateway import IS_FULL, Gateway

Nodes = Sequence[HostedNode]
# Gets the victim and the other nodes.
Fault = Callable[[HostedNode, Nodes], contextlib.AbstractContextManager[None]]
Targets = dict[str, list[str]]

# Widens the races, and limits the clients' rate.
ROUND_TRIP_US = 4000
FLAGS = [*servers.UNPACED, "--leader-placement=spread", "--local-reads=yes"]
# With many keys for each client, most slots have a permit when they are read.
LOAD = ["--keys=48", "-c3", f"--password={servers.PASSWORD}"]
PRIORITY = -10
WINDOW_READS = 200
# Without permits, a third of the reads are local.
LOCAL_SHARE_MIN = 0.6
COUNTERS = [f"counter:{number}" for number in range(24)]


@pytest.fixture(scope="module", autouse=True)
def priority() -> Iterator[None]:
    """A follower that keeps waiting for a core gets no permits, for up to minutes."""
    before = os.getpriority(os.PRIO_PROCESS, 0)
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, PRIORITY)
    yield
    os.setpriority(os.PRIO_PROCESS, 0, before)


@pytest.fixture(scope="module", params=[1, 2] if IS_FULL else [1], ids="{} shards".format)
def nodes(request: pytest.FixtureRequest) -> Iterator[Sequence[Node]]:
    with (
        delayed_network(3, round_trip_us=0) as network,
        servers.piccolo([PICCOLO], network.servers, request.param, flags=FLAGS) as [cluster],
    ):
        network.set_round_trips(ROUND_TRIP_US, ROUND_TRIP_US)
        yield cluster.nodes
        for node in cluster.nodes:
            count = node.metrics()["piccolo_read_permit_suspensions_total"]
            print(f"{node.name} has suspended a follower {count:.0f} times")
            if request.session.testsfailed:
                node.show_log()


@pytest.fixture(scope="module")
def targets(nodes: Nodes) -> Iterator[Targets]:
    """For each protocol, one target at each node."""
    addresses = [f"{node.ip}:{node.port}" for node in nodes]
    with pytest.MonkeyPatch.context() as patch, contextlib.ExitStack() as stack:
        patch.setenv("CERIALIZER_LOCAL_READS", "yes")
        patch.setenv("CERIALIZER_LOG_LEVEL", "error")
        patch.setenv("CERIALIZER_NODE_PASSWORD", servers.PASSWORD)
        gateways = (Gateway(None, f"--nodes={it}", token=servers.PASSWORD) for it in addresses)
        yield {
            "resp": [f"resp://{it}" for it in addresses],
            "native": [f"capnp://{it}" for it in addresses],
            "rest": [stack.enter_context(it).url for it in gateways],
        }


@contextlib.contextmanager
def verified(targets: Targets) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        runs = {}
        for protocol, urls in targets.items():
            models = [ALL_MODELS] if protocol == "resp" else []
            runs[protocol] = stack.enter_context(verifying(*urls, *LOAD, *models))
        yield
        for protocol, run in runs.items():
            code, found = finish(run)
            assert code == 0, (protocol, found)


def connect(node: Node) -> contextlib.AbstractContextManager[Client]:
    return servers.connect((node.ip, node.port))


def await_window(nodes: Nodes, condition: Callable[[Reads], bool]) -> Reads:
    """Waits for consecutive reads that meet the condition. A busy machine can suspend permits."""
    start, window = count_reads(nodes), Reads()

    def is_met() -> bool:
        nonlocal start, window
        if (added := count_reads(nodes) - start).total < WINDOW_READS:
            return False
        start, window = start + added, added
        return condition(window)

    assert until(PATIENCE, is_met), str(window)
    return window


def are_local(reads: Reads) -> bool:
    return reads.at_followers > 0 and reads.local_share() >= LOCAL_SHARE_MIN


@pytest.mark.parametrize("protocol", ["resp", "native", "rest"])
def test_followers_serve_each_protocol(nodes: Nodes, targets: Targets, protocol: str) -> None:
    with verified({protocol: targets[protocol]}):
        print(f"{protocol}: {await_window(nodes, are_local)}")


def test_the_setting_changes_under_load(nodes: Nodes, targets: Targets) -> None:
    with verified(targets):
        for node in nodes if IS_FULL else nodes[:1]:
            await_window(nodes, are_local)
            with node.host.entered():
                piccolo(node, "config", "set", "local-reads", "no")
                print(f"off: {await_window(nodes, lambda reads: not reads.at_followers)}")
                piccolo(node, "config", "set", "local-reads", "yes")
            print(f"on: {await_window(nodes, are_local)}")


@contextlib.contextmanager
def partition(victim: HostedNode, others: Nodes) -> Iterator[None]:
    """Clients still reach every node."""
    links = [link for other in others for link in ((victim, other), (other, victim))]
    with contextlib.ExitStack() as stack:
        for source, destination in links:
            source.host.run(f"ip route add blackhole {destination.ip}")
            stack.callback(source.host.run, f"ip route delete blackhole {destination.ip}")
        yield
        # The victim must handle the waiting reads before it can learn of any write.
        with contextlib.suppress(ConnectionError, Refused), connect(victim) as client:
            client.call("PING")


def dead_link(victim: HostedNode, others: Nodes) -> contextlib.AbstractContextManager[None]:
    return partition(victim, others[-1:])


@contextlib.contextmanager
def pause(victim: HostedNode, _: Nodes) -> Iterator[None]:
    victim.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        victim.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def pause_in_partition(victim: HostedNode, others: Nodes) -> Iterator[None]:
    """On waking, the victim can tell only by its clock that its permits are void."""
    with contextlib.ExitStack() as later, pause(victim, others):
        later.enter_context(partition(victim, others))
        yield


@contextlib.contextmanager
def kill(victim: HostedNode, others: Nodes) -> Iterator[None]:
    victim.kill()
    try:
        yield
    finally:
        victim.start(others[0])


def await_permits(node: Node) -> None:
    with connect(node) as client:

        def has_permits() -> bool:
            before = count_reads([node])
            for key in COUNTERS:
                client.call_patiently("GET", key)
            return are_local(count_reads([node]) - before)

        assert until(PATIENCE, has_permits), f"{node.name} gets no permits"


def read_after_writes(victim: HostedNode, others: Nodes, fault: Fault) -> int:
    """Reads each counter at every node right after its increment. Returns how many were checked.

    loadgen's clients at the victim soon wait for a write, and so would miss its stale reads. Here
    each read has its own connection.
    """
    nodes = others if fault is kill else [*others, victim]
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(len(COUNTERS)) as pool:
        clients = {key: [stack.enter_context(connect(it)) for it in nodes] for key in COUNTERS}

        def increment(key: str) -> int:
            count = int(clients[key][0].call_patiently("INCR", key))
            for client in clients[key]:
                client.socket.sendall(encode("GET", key))
            return count

        for node in (*others, victim):
            await_permits(node)
        with fault(victim, others):
            counts = list(pool.map(increment, COUNTERS))
        checked = 0
        for key, count in zip(COUNTERS, counts, strict=True):
            for node, client in zip(nodes, clients[key], strict=True):
                try:
                    assert int(client.reply() or 0) >= count, f"{node.name} has read a stale {key}"
                    checked += 1
                except Refused as refusal:
                    assert str(refusal).startswith(FAILOVER_ERRORS)
                except ConnectionError:
                    assert node is victim, "only an isolated node may disconnect its clients"
        return checked


FAULTS = [partition, pause_in_partition, kill, *([pause, dead_link] if IS_FULL else [])]


@pytest.mark.parametrize("fault", FAULTS)
def test_no_read_is_stale(nodes: Nodes, targets: Targets, fault: Fault) -> None:
    others = list(nodes)
    victim = others.pop(FAULTS.index(fault) % len(nodes))
    # A restart resets a node's metrics.
    counted = others if fault is kill else nodes
    before = count_reads(counted)
    with verified(targets):
        await_window(nodes, are_local)
        checked = read_after_writes(victim, others, fault)
        settle(nodes)
        await_window(nodes, are_local)
        print(f"{fault.__name__}: {count_reads(counted) - before}; {checked} right after a write")
    assert checked > 0
