"""What clients and operators see of zones and of local reads."""

import contextlib
import json
import os
from collections.abc import Iterator

import pytest
import redis

from tests.harness.nodes import UNPACED, Node, Server, cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.guide.test_settings import call, piccolo

FLAGS = ["--shards=1", "--pin=off", UNPACED, "--leader-placement=spread"]
KEYS = [f"key:{number}" for number in range(60)]
VALUE = "v" * 10_000
READS = [("GET", key) for key in KEYS]
COUNTERS = ("reads", "forwarded_reads", "follower_reads", "cross_zone_sent_bytes")


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Node]]:
    with cluster(PICCOLO, 3, FLAGS, zones=["a", "a", "b"]) as started:
        for key in KEYS:
            call(started[0], "SET", key, VALUE)
        yield started


def zone_replies(server: Server, protocol: int) -> list[object]:
    with contextlib.closing(server.connect()) as raw:
        hello = raw.call("HELLO", "2")
    assert isinstance(hello, list)
    with redis.Redis("127.0.0.1", server.port, protocol=protocol) as client:
        info, config = client.info("server"), client.config_get("availability-zone")
    assert isinstance(info, dict)
    return [hello[::2], hello[14:], info["availability_zone"], config]


def counters(node: Node) -> dict[str, int]:
    text = call(node, "INFO", "stats")
    assert isinstance(text, bytes)
    fields = dict(line.split(":") for line in text.decode().splitlines()[1:])
    return {name: int(fields[f"piccolo_{name}"]) for name in COUNTERS}


def increase(nodes: list[Node], *commands: tuple[str, ...]) -> list[dict[str, int]]:
    """What commands at the first node add to the counters of each node."""
    before = [counters(node) for node in nodes]
    with contextlib.closing(nodes[0].connect()) as client:
        client.call_all(commands)
    pairs = zip(before, map(counters, nodes), strict=True)
    return [{name: new[name] - old[name] for name in COUNTERS} for old, new in pairs]


@pytest.mark.parametrize("zone", ["", "eu-west-1a"])
def test_the_zone_is_reported_as_by_valkey(zone: str) -> None:
    program = os.environ["PICCOLO_VALKEY"]
    with (
        redis_server("--availability-zone", zone, program=program) as valkey,
        cluster(PICCOLO, 1, FLAGS, zones=zone.split()) as [node],
    ):
        for protocol in (2, 3):
            assert zone_replies(node, protocol) == zone_replies(valkey, protocol)


def test_only_the_replies_from_another_zone_count_as_its_bytes(nodes: list[Node]) -> None:
    own, near, far = increase(nodes, *READS)
    led = [sum(leads(node, key) for key in KEYS) for node in nodes]
    assert (own["reads"], own["forwarded_reads"]) == (len(KEYS), led[1] + led[2])
    assert own["follower_reads"] == near["reads"] == far["reads"] == 0
    assert far["cross_zone_sent_bytes"] // (led[2] * len(VALUE)) == 1
    assert near["cross_zone_sent_bytes"] < led[1] * len(VALUE)


def leads(node: Node, key: str) -> bool:
    reply = json.loads(node.admin(f"/v1/cluster/ring/locate?key={key}")[1])
    return bool(reply["leader"] == node.name)


def test_an_mget_is_one_read_and_a_transaction_is_none(nodes: list[Node]) -> None:
    [own] = increase(nodes[:1], ("MGET", *KEYS), ("MULTI",), *READS, ("EXEC",), ("SET", "a", "b"))
    assert (own["reads"], own["forwarded_reads"]) == (1, 1)


def test_the_metrics_and_the_admin_api_follow_the_setting(nodes: list[Node]) -> None:
    node = nodes[0]
    call(nodes[1], "CONFIG", "SET", "local-reads", "yes")
    assert until(PATIENCE, lambda: increase([node], *READS)[0]["forwarded_reads"] == 0)
    assert "no effect" not in piccolo(node, "status")
    piccolo(node, "config", "unset", "local-reads")
    assert until(PATIENCE, lambda: increase([node], *READS)[0]["follower_reads"] == 0)

    expected, metrics = counters(node), node.metrics()
    sent = expected.pop("cross_zone_sent_bytes")
    assert metrics["piccolo_cross_zone_sent_bytes_total"] >= sent > 0
    assert {name: metrics[f"piccolo_{name}_total"] for name in expected} == expected
    assert expected.pop("follower_reads") > 0

    def is_reported() -> bool:
        total = json.loads(node.admin("/v1/cluster/activity")[1])["node_total"]
        return bool(total.pop("cross_zone_sent_bytes") >= sent and total == expected)

    assert until(PATIENCE, is_reported)


@pytest.mark.parametrize(
    ("flag", "reason"),
    [
        ("--acks=leader", "with --acks leader"),
        ("--replicas=4", "with over 3 replicas"),
    ],
)
def test_a_node_says_why_the_setting_has_no_effect(flag: str, reason: str) -> None:
    text = f"local-reads has no effect {reason}"
    with cluster(PICCOLO, 1, [*FLAGS, flag, "--local-reads=yes"]) as [node]:
        assert until(PATIENCE, lambda: text in node.admin("/v1/cluster")[1])
        # The log takes up to 10 s, so one case checks it.
        if flag == "--acks=leader":
            assert until(PATIENCE, lambda: text in node.log.read_text())
        call(node, "CONFIG", "SET", "local-reads", "no")
        assert until(PATIENCE, lambda: text not in node.admin("/v1/cluster")[1])
