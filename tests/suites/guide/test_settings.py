"""What `settings.md` says."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.nodes import UNPACED, Node, cluster, joining
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE, until

EVENTS = "notify-keyspace-events"
FLAGS = ["--shards=2", "--pin=off", UNPACED]
VALUES = {
    "atomicity": "all",
    "bf-error-rate": "1e-9",
    "bf-expansion-factor": "4",
    "bf-initial-size": "5000",
    "client-output-buffer-limit": "normal 0 0 0 slave 0 0 0 pubsub 1048576 0 0",
    "leader-placement": "spread",
    "local-reads": "yes",
    "loglevel": "warn",
    "maxclients": "500",
    "maxmemory": "1073741824",
    "maxmemory-policy": "allkeys-lru",
    EVENTS: "xE",
    "pipeline-order": "strict",
    "replicas": "4",
    "script-memory-max": "134217728",
    "slowlog-log-slower-than": "-1",
    "slowlog-max-len": "7",
    "timeout": "600",
    "tracking-table-max-keys": "9",
}


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Node]]:
    with cluster(PICCOLO, 3, FLAGS, has_disks=True) as started:
        yield started


def piccolo(node: Node, *words: str, code: int = 0) -> str:
    command = [str(PICCOLO), *words, f"--admin=127.0.0.1:{node.ports['admin']}"]
    variables = {"PICCOLO_REQUIREPASS": node.admin_login().removeprefix("default:")}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def call(node: Node, *words: str) -> object:
    with contextlib.closing(node.connect()) as client:
        return client.call(*words)


def configure_alone(node: Node, *words: str) -> None:
    with contextlib.closing(Client(node.ports["cluster-client"])) as client:
        client.call("CONFIG", "SET", *words)


def value_of(node: Node, name: str) -> str:
    reply = call(node, "CONFIG", "GET", name)
    assert isinstance(reply, list)
    return str(reply[1].decode())


def all_have(nodes: list[Node], values: dict[str, str]) -> bool:
    return all(value_of(node, name) == values[name] for node in nodes for name in values)


def restart_all(nodes: list[Node]) -> None:
    for node in nodes:
        node.kill()
    for at, node in enumerate(nodes):
        node.start(nodes[at - 1] if at else None)
    for node in nodes:
        node.await_ready()


def test_the_cluster_port_changes_one_node_until_the_setting_is_stored(nodes: list[Node]) -> None:
    name, local = "slowlog-max-len", "acllog-max-len"
    configure_alone(nodes[0], name, "1")
    piccolo(nodes[1], "config", "set", name, "2")
    assert all_have(nodes, {name: "2"})
    configure_alone(nodes[2], name, "3", local, "4")
    assert all_have(nodes, {name: "3"})
    assert [value_of(node, local) for node in nodes] == ["128", "128", "4"]
    assert piccolo(nodes[0], "config", "unset", name).split()[-3:] == [name, "1", "node"]
    assert [value_of(node, name) for node in nodes] == ["1", "128", "128"]
    configure_alone(nodes[0], name, "128")


def test_bloom_defaults_apply_at_every_leader_however_a_command_runs(nodes: list[Node]) -> None:
    values = {"bf-error-rate": "0.001", "bf-initial-size": "7", "bf-expansion-factor": "3"}
    script = "for _, key in ipairs(KEYS) do redis.call('BF.INSERT', key, 'ITEMS', 'a') end"
    keys = [f"filter:{index}" for index in range(40)]
    call(nodes[0], "BF.RESERVE", "expected", "0.001", "7", "EXPANSION", "3")
    call(nodes[0], "BF.ADD", "expected", "a")
    call(nodes[1], "CONFIG", "SET", *[word for pair in values.items() for word in pair])
    for key in keys[:30]:
        call(nodes[0], "BF.ADD", key, "a")
    call(nodes[0], "EVAL", script, "1", keys[30])
    call(nodes[0], "EVAL", script, "9", *keys[31:])
    assert {call(nodes[2], "DUMP", key) for key in keys} == {call(nodes[2], "DUMP", "expected")}
    call(nodes[0], "DEL", "expected", *keys)
    for name in values:
        piccolo(nodes[0], "config", "unset", name)
    assert [value_of(nodes[2], name) for name in values] == ["0.01", "100", "2"]


def test_a_setting_that_all_nodes_need_is_stored_beside_older_members_too() -> None:
    with cluster(PICCOLO, 2, [*FLAGS, "--compatible-with=0.7.0"]) as nodes:
        call(nodes[0], "CONFIG", "SET", "bf-initial-size", "7", "local-reads", "yes")
        assert all_have(nodes, {"bf-initial-size": "7", "local-reads": "yes"})


def test_a_value_of_several_words_needs_no_quotes(nodes: list[Node]) -> None:
    name = "client-output-buffer-limit"
    piccolo(nodes[0], "config", "set", name, "pubsub", "1mb", "0", "0")
    assert value_of(nodes[1], name).endswith("pubsub 1048576 0 0")
    piccolo(nodes[0], "config", "unset", name)
    piccolo(nodes[0], "config", "set", "timeout", "1", "2", code=2)


def test_equal_changes_at_all_nodes_all_succeed(nodes: list[Node]) -> None:
    with ThreadPoolExecutor(9) as pool:
        for letters in ("lK", "xE", ""):
            calls = [pool.submit(call, it, "CONFIG", "SET", EVENTS, letters) for it in nodes * 3]
            assert {it.result() for it in calls} == {b"OK"}
            assert all_have(nodes, {EVENTS: letters})


def test_a_value_has_the_units_of_the_name_that_it_is_given_under(nodes: list[Node]) -> None:
    for name, value, stored_name, stored in [
        ("max-memory", "1g", "maxmemory", 2**30),
        ("maxmemory", "1g", "maxmemory", 10**9),
        ("maxmemory", "1.5GiB", "maxmemory", 3 * 2**29),
        ("evict", "allkeys-LRU", "maxmemory-policy", "allkeys-lru"),
    ]:
        piccolo(nodes[0], "config", "set", name, value)
        assert all_have(nodes, {stored_name: str(stored)})
        shown = piccolo(nodes[1], "config", "get", name).split()[-3:]
        assert shown == [stored_name, str(stored), "cluster"]
    for name in ("max-memory", "evict"):
        assert piccolo(nodes[2], "config", "unset", name).split()[-1] == "node"


def test_a_full_node_says_so_and_gets_room_through_the_admin_port(nodes: list[Node]) -> None:
    with contextlib.closing(nodes[0].connect()) as only:
        only.call("CONFIG", "SET", "maxclients", "1")
        with pytest.raises((Refused, ConnectionError)):
            call(nodes[0], "PING")
        assert until(PATIENCE, lambda: "raise maxclients" in piccolo(nodes[0], "status"))
        piccolo(nodes[1], "config", "set", "maxclients", "50")
        assert call(nodes[0], "PING") == b"PONG"
        piccolo(nodes[1], "config", "unset", "maxclients")
        only.call("CONFIG", "SET", "maxclients", value_of(nodes[1], "maxclients"))


def test_a_wrong_name_or_value_is_a_usage_error(nodes: list[Node]) -> None:
    for words, hint in {
        "set requirepass x": "cannot be stored",
        "set max-memory 24x": "such as 1048576, 512m or 4g",
        "set max-memory 1k": "at least 1mb",
        "set maxmemory 1.5g": "must be a memory value",
        "set sync always": "cannot be stored",
        "set clients-max 0": "between 1 and 1000000",
        "set script-memory-max 512": "between 8mb and 2gb",
        "set maxmemory 100": "at least 1mb",
        "set replicas 0": "between 1 and 5",
        "set atomicity all\nuser": "all, multi, watch",
        "set atomicity": "set NAME VALUE",
        "get nothing": "piccolo config get",
    }.items():
        assert hint in piccolo(nodes[0], "config", *words.split(" "), code=2)


def test_differences_lower_the_grade_only_if_writes_fail(nodes: list[Node]) -> None:
    def await_status(start: str, differing: int) -> None:
        metric = "piccolo_cluster_differing_settings"
        assert until(PATIENCE, lambda: nodes[1].metrics()[metric] == differing)
        assert until(PATIENCE, lambda: piccolo(nodes[1], "status").startswith(start))

    call(nodes[0], "SET", "large", "x" * 2_000_000)
    configure_alone(nodes[0], "maxmemory-policy", "volatile-lru")
    # The metric alone does not tell this difference from one that an earlier test has just ended.
    difference = "--evict differs (noeviction on n1, n2; volatile-lru on n0)"
    assert until(PATIENCE, lambda: difference in piccolo(nodes[1], "status"))
    await_status("OK", 1)
    text = piccolo(nodes[1], "status", "--check")
    assert difference in text
    assert f"version  {json.loads(nodes[0].admin('/version')[1])['version']} (3)" in text
    call(nodes[0], "CONFIG", "SET", "maxmemory", "1mb")
    await_status("DEGRADED", 2)
    finding = "writes fail with OOM at n0:"
    assert until(PATIENCE, lambda: finding in piccolo(nodes[1], "status", "--check", code=3))
    configure_alone(nodes[0], "maxmemory", "0", "maxmemory-policy", "noeviction")
    await_status("OK", 0)


def test_stored_settings_survive_an_outage_until_they_are_unset(nodes: list[Node]) -> None:
    before = {name: value_of(nodes[0], name) for name in VALUES}
    for name, value in VALUES.items():
        piccolo(nodes[0], "config", "set", name, value)
    assert until(PATIENCE, lambda: json.loads(nodes[1].admin("/v1/cluster")[1])["copies"] == 4)
    restart_all(nodes)
    assert all_have(nodes, VALUES)
    listed = json.loads(piccolo(nodes[2], "config", "get", "--output=json"))
    stored = {it["name"]: it["value"] for it in listed if it["stored"]}
    assert stored == VALUES | {"placement": "teams"}
    for name in VALUES:
        piccolo(nodes[1], "config", "unset", name)
    assert all_have(nodes, before)
    assert until(PATIENCE, lambda: json.loads(nodes[1].admin("/v1/cluster")[1])["copies"] == 3)


def test_a_new_node_gets_the_settings_and_logins_are_unchanged() -> None:
    with cluster(PICCOLO, 1, [*FLAGS, "--requirepass=secret"], has_disks=True) as [first]:
        piccolo(first, "config", "set", "atomicity", "all")
        with joining(first) as second:
            assert until(PATIENCE, lambda: "stores atomicity" in second.log.read_text())
            for node in first, second:
                with pytest.raises(Refused, match="NOAUTH"):
                    call(node, "GET", "k")
                assert call(node, "AUTH", "secret") == b"OK"
        assert not list(first.folder.glob("data/users*"))
