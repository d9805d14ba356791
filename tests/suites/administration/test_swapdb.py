"""SWAPDB against Redis, and in everything that stores or follows changes."""

import contextlib
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random

import pytest

from tests.harness.nodes import Node, Server, cluster, redis_server, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused, encode
from tests.harness.waiting import PATIENCE, until
from tests.suites.administration.servers import logs, started
from tests.suites.module_types.test_one_node import await_cut, restore
from tests.suites.power_cuts import machines

# Database 3 is spread.
FLAGS = [*machines.FLAGS, "--single-slot-databases=0,1,2"]
LATER = 4_000_000_000
READS: dict[object, Sequence[object]] = {
    b"string": ("GET",),
    b"list": ("LRANGE", 0, -1),
    b"zset": ("ZRANGE", 0, -1),
    b"stream": ("XRANGE", "-", "+"),
}


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Node]]:
    with cluster(PICCOLO, 3, FLAGS, has_disks=True) as nodes:
        yield nodes


@pytest.fixture
def client(nodes: list[Node]) -> Iterator[Client]:
    with contextlib.closing(nodes[0].connect()) as client:
        client.call("FLUSHALL")
        yield client


def outcome(client: Client, *words: object) -> object:
    try:
        return client.call(*words)
    except Refused as refusal:
        return str(refusal)


def fill(client: Client) -> None:
    """Gives databases 0 and 1 every pair of absent, small and large values under one name."""
    for database in 1, 0:
        client.call("SELECT", database)
        writes: list[Sequence[object]] = [
            ("DEL",),
            ("SET", database),
            ("SET", str(database) * 300_000),
            ("ZADD", 1, database),
            ("RPUSH", *[str(database) * 50] * 300),
            ("XADD", 1, "field", database),
        ]
        for own, (name, *rest) in enumerate(writes):
            for other in range(len(writes)):
                key = f"{own}-{other}" if database else f"{other}-{own}"
                client.call(name, key, *rest)
                if other % 2:
                    client.call("EXPIREAT", key, LATER + database)


def contents(server: Server) -> list[dict[object, object]]:
    """Databases 0 and 1, with a hash in place of each value."""
    found: list[dict[object, object]] = [{}, {}]
    with contextlib.closing(server.connect()) as client:
        for database, values in enumerate(found):
            client.call("SELECT", database)
            keys = client.call_patiently("KEYS", "*")
            assert isinstance(keys, list)
            for key in keys:
                name, *rest = READS[client.call_patiently("TYPE", key)]
                value = client.call_patiently(name, key, *rest)
                values[key] = hash(str(value)), client.call_patiently("EXPIRETIME", key)
    return found


def random_commands(random: Random) -> Iterator[Sequence[object]]:
    def command() -> Sequence[object]:
        key = random.choice("abc")
        swap = ("SWAPDB", random.randrange(3), random.randrange(3))
        script = (
            "redis.call('INCR', KEYS[1]) redis.call(unpack(ARGV)) return redis.call('GET', KEYS[1])"
        )
        choices: list[Sequence[object]] = [
            swap,
            ("EVAL", script, 1, key, *swap),
            ("EVAL", "return redis.call(unpack(ARGV))", 0, *swap),
            ("SELECT", random.randrange(4)),
            ("INCRBY", key, random.randrange(100)),
            ("DEL", key),
            ("MGET", *"abc"),
        ]
        return random.choice(choices)

    for _ in range(150):
        yield from [("WATCH", random.choice("abc"))] * random.randrange(2)
        yield from (command(), ("MULTI",), *(command() for _ in range(4)), ("EXEC",))


def test_pipelines_transactions_and_scripts_reply_as_in_redis(nodes: list[Node]) -> None:
    with redis_server() as redis:
        for seed, node in enumerate(nodes):
            commands = [("FLUSHALL",), *random_commands(Random(seed))]
            assert node.connect().call_all(commands) == redis.connect().call_all(commands)


def test_arguments_are_checked_as_in_redis(client: Client) -> None:
    with redis_server() as redis:
        for line in "0", "a 0", "99 b", "0 32", "-1 0", "0 9999999999", "20 20", "3 3":
            words = ("SWAPDB", *line.split())
            assert outcome(client, *words) == outcome(redis.connect(), *words)


def test_only_the_named_databases_must_share_a_slot(nodes: list[Node], client: Client) -> None:
    for pair in (0, 3), (3, 4), (16, 17), (0, 16):
        assert "--single-slot-databases" in str(outcome(client, "SWAPDB", *pair))
    assert "cluster mode" in str(outcome(Client(nodes[0].ports["cluster-client"]), "SWAPDB", 0, 1))
    client.call_all([("SET", "k", "v"), ("SELECT", 20), ("SWAPDB", 0, 1), ("SELECT", 1)])
    assert client.call("GET", "k") == b"v"


def test_a_user_needs_the_command(nodes: list[Node], client: Client) -> None:
    client.call("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all", "-@dangerous")
    user = nodes[0].connect()
    user.call("AUTH", "app", "")
    assert str(outcome(user, "SWAPDB", 0, 1)).startswith("NOPERM")


def test_blocked_and_tracking_clients_notice(nodes: list[Node], client: Client) -> None:
    blocked, tracking, listener = (nodes[0].connect() for _ in range(3))
    tracking.call("CLIENT", "TRACKING", "ON", "REDIRECT", listener.call("CLIENT", "ID"))
    listener.call("SUBSCRIBE", "__redis__:invalidate")
    client.call_all([("SELECT", 1), ("RPUSH", "jobs", "job"), ("SET", "k", "v")])
    assert tracking.call("GET", "k") is None
    blocked.socket.sendall(encode("BLPOP", "jobs", 0))
    assert until(PATIENCE, lambda: "blocked_clients:1" in str(client.call("INFO", "clients")))
    client.call("SWAPDB", 0, 1)
    assert blocked.reply() == [b"jobs", b"job"]
    assert listener.reply() == [b"message", b"__redis__:invalidate", [b"k"]]


def test_a_transaction_across_slots_swaps_every_value(nodes: list[Node], client: Client) -> None:
    fill(client)
    before = contents(nodes[0])
    swaps = [("SWAPDB", 0, 1)] * 3
    client.call_all([("SELECT", 3), ("MULTI",), ("INCR", "a"), *swaps, ("EXEC",)])
    assert contents(nodes[0]) == before[::-1]


def test_a_recording_and_an_export_have_the_swap(
    nodes: list[Node], client: Client, tmp_path: Path
) -> None:
    fill(client)
    swapped, source = contents(nodes[0])[::-1], f"--from=127.0.0.1:{nodes[0].port}"
    with subprocess.Popen([PICCOLO, "backup", f"{tmp_path}/", source, "--follow"]) as recorder:
        try:
            await_cut(tmp_path, 0)
            client.call("SWAPDB", 0, 1)
            await_cut(tmp_path, await_cut(tmp_path, int(time.time() * 1000)))
        finally:
            recorder.terminate()
    # The second cluster spreads the databases.
    for flags in FLAGS, machines.FLAGS:
        with cluster(PICCOLO, 1, flags) as [target]:
            result = restore(f"{tmp_path}/", target, "--until=latest")
            assert result.returncode == 0, result.stderr
            assert contents(target) == swapped
    subprocess.run([PICCOLO, "export", tmp_path / "dump.rdb", source], check=True)
    with redis_server("--dir", str(tmp_path)) as redis:
        assert contents(redis) == swapped


def test_a_swap_outlasts_the_loss_of_any_node(nodes: list[Node], client: Client) -> None:
    fill(client)
    expected = contents(nodes[0])
    for index, node in enumerate(nodes):
        other = nodes[index - 1]
        other.connect().call("SWAPDB", 0, 1)
        node.kill()
        expected.reverse()
        assert contents(other) == expected
        node.start(other)
        settle(nodes)


def test_a_swap_outlasts_a_kill_unless_its_script_was_aborted(tmp_path: Path) -> None:
    options = ["--appendonly yes", "--appendfsync always", "--piccolo-script-time-max 300"]
    with started(tmp_path, *options, "--io-threads 2") as server:
        assert logs(server)
        fill(client := server.connect())
        before = contents(server)
        with pytest.raises(Refused, match="LIMIT"):
            client.call("EVAL", "redis.call('SWAPDB', 0, 1) while true do end", 0)
        assert contents(server) == before
        client.call("SWAPDB", 1, 0)
    with started(tmp_path, *options) as server:
        assert logs(server)
        assert contents(server) == before[::-1]


def test_only_copied_values_count_toward_the_limit(tmp_path: Path) -> None:
    with started(tmp_path, "--save", "") as server:
        assert logs(server)
        client = server.connect()
        writes = [("SETRANGE", key, 1 << 20, "x") for key in range(65)]
        client.call_all([*writes, ("SWAPDB", 0, 1), *writes, ("SET", "k", "v")])
        assert "more than 64 MiB" in str(outcome(client, "SWAPDB", 0, 1))
        assert client.call("DBSIZE") == b"66"


def test_a_node_that_is_compatible_with_0_7_swaps() -> None:
    with cluster(PICCOLO, 1, [*FLAGS, "--compatible-with=0.7.0"]) as [node]:
        assert outcome(node.connect(), "SWAPDB", 0, 1) == b"OK"
