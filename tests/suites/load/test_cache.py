"""With `--cache`, a kill, pause or partition costs only the victim's keys. Needs root."""

import contextlib
import subprocess
from collections.abc import Iterator, Sequence

import pytest

from tests.bench.deployed import servers
from tests.bench.deployed.network import delayed_network
from tests.harness.nodes import Node, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import FAILOVER_ERRORS, Refused, encode
from tests.harness.waiting import PATIENCE, until
from tests.suites.guide.test_settings import piccolo
from tests.suites.load.test_local_reads import (
    Fault,
    Nodes,
    connect,
    kill,
    partition,
    pause,
    pause_in_partition,
    priority,  # noqa: F401 (a fixture: a node that waits a second for a core loses its keys)
)
from tests.suites.loadgen.program import finish, verifying
from tests.suites.rest.gateway import IS_FULL

# Widens the races, and limits the clients' rate.
ROUND_TRIP_US = 2000
FLAGS = [*servers.UNPACED, "--cache", "--max-memory=64m"]
LOAD = ["--model=cache", "--keys=48", "-c6", f"--password={servers.PASSWORD}"]
KEYS = [f"key:{number}" for number in range(40)]
FAULTS = [kill, partition, pause_in_partition, *([pause] if IS_FULL else [])]


@pytest.fixture(
    scope="module",
    params=[(3, 1), (5, 2)] if IS_FULL else [(3, 1)],
    ids="{0[0]} nodes, {0[1]} shards".format,
)
def nodes(request: pytest.FixtureRequest) -> Iterator[Sequence[Node]]:
    count, shards = request.param
    with (
        delayed_network(count, round_trip_us=0) as network,
        servers.piccolo([PICCOLO], network.servers, shards, flags=FLAGS) as [cluster],
    ):
        network.set_round_trips(ROUND_TRIP_US, ROUND_TRIP_US)
        yield cluster.nodes
        for node in cluster.nodes if request.session.testsfailed else []:
            node.show_log()


def total(nodes: Nodes, metric: str) -> float:
    return sum(node.metrics()[f"piccolo_{metric}"] for node in nodes)


def await_all_active(nodes: Nodes) -> None:
    """A node that has just returned may not know yet that it was excluded."""
    settle(nodes)
    assert until(PATIENCE, lambda: total(nodes, "cache_active_nodes") == len(nodes) ** 2)
    settle(nodes)


def write_all(node: Node, value: str) -> None:
    with connect(node) as client:
        for key in KEYS:
            client.call_patiently("SET", key, value)


def read_all(node: Node) -> list[object]:
    with connect(node) as client:
        return [client.call_patiently("GET", key) for key in KEYS]


def test_a_crash_costs_the_keys_of_one_node_and_only_warns(nodes: Nodes) -> None:
    *others, victim = nodes
    await_all_active(nodes)
    write_all(victim, "old")
    assert until(PATIENCE, lambda: total(nodes, "keys") == len(KEYS))
    keys, slots = total([victim], "keys"), total([victim], "slots_led")
    with kill(victim, others):
        assert read_all(others[0]).count(None) == keys > 0
        assert until(PATIENCE, lambda: total(others, "cache_slots_recreated_total") == slots)
        assert until(PATIENCE, lambda: "recreated empty" in others[0].log.read_text())
    assert total(others, "slots_lost_total") == 0
    assert "DATA LOST" not in others[0].log.read_text()


def test_a_cache_gets_no_further_replicas(nodes: Nodes) -> None:
    with nodes[0].host.entered():
        assert "without --cache" in piccolo(nodes[0], "config", "set", "replicas", "3", code=2)


def test_a_node_without_the_flag_is_refused_with_or_without_its_directory(nodes: Nodes) -> None:
    *others, victim = nodes
    await_all_active(nodes)
    command = [str(word) for word in victim.command if word != "--cache"]
    command.append(f"--join={others[0].ip}:{others[0].ports['peer']}")
    new = [word for word in command if not word.startswith("--members-dir")]
    new.append(f"--members-dir={victim.folder / 'empty'}")
    with kill(victim, others), victim.host.entered():
        for words, text in [(command, "belongs to a cluster that"), (new, "without --cache")]:
            done = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE)
            assert done.returncode == 2 and text in done.stderr, done.stderr


@pytest.mark.parametrize("turn", range(3 if IS_FULL else 1))
@pytest.mark.parametrize("fault", FAULTS)
def test_no_read_is_stale(nodes: Nodes, fault: Fault, turn: int) -> None:
    others = list(nodes)
    victim = others.pop((FAULTS.index(fault) + turn) % len(nodes))
    await_all_active(nodes)
    with contextlib.ExitStack() as stack:
        run = stack.enter_context(verifying(*(f"{it.ip}:{it.port}" for it in nodes), *LOAD))
        write_all(victim, "old")
        # loadgen's clients at the victim soon wait for other nodes. These ask for one key each.
        readers = {key: stack.enter_context(connect(victim)) for key in KEYS if fault is not kill}
        with fault(victim, others):
            write_all(others[0], "new")
            for key, reader in readers.items():
                with contextlib.suppress(ConnectionError):
                    reader.socket.sendall(encode("GET", key))
        for key, reader in readers.items():
            try:
                assert reader.reply() != b"old", f"{victim.name} has read a stale {key}"
            except Refused as refusal:
                assert str(refusal).startswith(FAILOVER_ERRORS)
            except ConnectionError:
                pass  # An isolated node disconnects its clients.
        await_all_active(nodes)
        assert set(read_all(victim)) == {b"new"}
        code, found = finish(run)
    print(f"{fault.__name__}: {found['reads']} reads, {found['misses']} misses")
    assert code == 0, found
