"""The events of /v1/watch: their contents, their recipients, and how a stream closes."""

import contextlib
import itertools
import os

import pytest

from tests.harness import nodes
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.events import brief, stream, watching
from tests.suites.rest.gateway import MIB, Gateway, cluster

LONG = "v" * 300
TWICE = "redis.call('SET', KEYS[1], 'half') redis.call('SET', KEYS[1], 'whole')"
ODD_KEY = "{k}\r\n\nevent: reset"
CHANGES = [
    ([("SET", "other", 1), ("SET", "{k}a", LONG)], [("put", "{k}a", LONG)]),
    ([("APPEND", "{k}a", "!")], [("put", "{k}a", f"{LONG}!")]),
    ([("SETRANGE", "{k}a", 300, "?")], [("put", "{k}a", f"{LONG}?")]),
    ([("RENAME", "{k}a", "{k}b")], [("delete", "{k}a"), ("put", "{k}b", f"{LONG}?")]),
    ([("PEXPIRE", "{k}b", 50)], [("delete", "{k}b"), ("put", "{k}b", f"{LONG}?")]),
    ([("MULTI",), ("INCR", "{k}n"), ("INCR", "{k}n"), ("EXEC",)], [("put", "{k}n", "2")]),
    ([("EVAL", TWICE, 1, "{k}n")], [("put", "{k}n", "whole")]),
    ([("SETNX", "{k}n", 1), ("DEL", "{k}n", "{k}none")], [("delete", "{k}n")]),
    ([("SET", b"{k}\xff", b"\xfe")], [("put", {"base64": "e2t9/w=="}, "/g==")]),
    ([("SET", ODD_KEY, "")], [("put", ODD_KEY, "")]),
    ([("SET", "{k}huge", "v" * 20 * MIB)], [("put", "{k}huge", 20 * MIB)]),
    ([("RENAME", "{k}huge", "{k}vast")], [("delete", "{k}huge"), ("put", "{k}vast", 20 * MIB)]),
    ([("FLUSHDB",)], [("reset", "flushed")]),
]


def metric(rest, name):
    text = rest.ask("GET", "/metrics").body.decode()
    return int(text.split(f"\ncerializer_watch_{name} ")[1].split()[0])


@pytest.mark.parametrize("database", [0, 16])
def test_every_kind_of_change_is_told_by_what_it_leaves(rest, node, database):
    redis = node.connect()
    with watching(rest, f"/v1/db/{database}/watch?prefix=%7Bk") as events:
        redis.call_all([("SELECT", 1), ("SET", "{k}a", 1), ("FLUSHDB",), ("SELECT", database)])
        for commands, told in CHANGES:
            redis.call_all(commands)
            assert sorted(brief(next(events)) for _ in told) == told


@pytest.mark.parametrize(("key_bytes", "value_bytes"), [(4000, 1), (4, 4000)])
def test_a_change_too_large_to_tell_resets_its_database_alone(rest, node, key_bytes, value_bytes):
    pairs = [(f"{{k}}{number:0{key_bytes}}", bytes(value_bytes)) for number in range(2200)]
    with watching(rest) as other, watching(rest, "/v1/db/1/watch?prefix=%7Bk") as events:
        node.connect().call_all([("SELECT", 1), ("MSET", *itertools.chain(*pairs))])
        assert brief(next(events)) == ("reset", "gap")
        rest.put("k", "v")
        assert brief(next(other)) == ("put", "k", "v")


def test_a_client_goes_on_where_it_was_or_is_told_where_to_read(rest, node):
    with watching(rest) as events:
        rest.put("k", "1", Content_Type="a/b")
        first = next(events)
    assert first.data == rest.get("k", Accept="application/json").json
    rest.put("k", "2")
    rest.put("a%26b", "3")
    with stream(rest, "/v1/watch?prefix=k&after=older", Last_Event_ID=first.id) as events:
        assert brief(next(events)) == ("put", "k", "2")
    with Gateway(node) as restarted:
        for door, last in [(restarted, first.id), (rest, f"{first.id}000"), (rest, "-")]:
            with stream(door, f"/v1/watch?prefix=a%26&after={last}") as events:
                reset = next(events)
            assert brief(reset) == ("reset", "unknown-id")
            assert door.ask("GET", reset.data["read"]).json["value"] == "3"


def test_who_is_too_slow_is_told_so_and_holds_nobody_up(node):
    # In JSON each of these bytes takes six: 60 MB in all.
    writes, redis = [("SET", "k", bytes(4000))] * 100, node.connect()
    with Gateway(node, f"--body-timeout={PATIENCE}") as rest:
        of_others = watching(rest, "/v1/watch?prefix=other")
        with watching(rest) as slow, watching(rest) as quick, of_others as idle:
            for _ in range(25):
                assert {next(quick).name for _ in redis.call_all(writes)} == {"put"}
            assert next(brief(one) for one in slow if one.name != "put") == ("reset", "too-slow")
            rest.put("k", "later")
            assert brief(next(slow)) == ("put", "k", "later")
            rest.put("other", "v")
            assert brief(next(idle)) == ("put", "other", "v")
        assert metric(rest, 'resets_total{reason="too-slow"}') == 1
        assert rest.resident_bytes_peak() < 200 * MIB


def test_half_of_the_connections_may_watch_and_idle_ones_stay(node):
    with Gateway(node, "--connections-max=400", "--body-timeout=2") as rest:
        with contextlib.ExitStack() as stack:
            all_ = [stack.enter_context(watching(rest)) for _ in range(199)]
            with watching(rest):
                assert "200 watchers" in rest.ask("GET", "/v1/watch").json["detail"]
            assert until(PATIENCE, lambda: metric(rest, "clients") == 199)
            # The others stay idle for longer than --body-timeout.
            with watching(rest, "/v1/watch?for=3s") as last:
                assert not list(last)
            node.connect().call("SET", "k", "v")
            assert {brief(next(events)) for events in all_} == {("put", "k", "v")}
        assert metric(rest, "events_total") == 199
        assert until(PATIENCE, lambda: metric(rest, "clients") == 0)


def test_a_stop_does_not_wait_for_open_streams(node):
    with Gateway(node, f"--drain={2 * PATIENCE}") as rest, watching(rest) as events:
        rest.process.terminate()
        assert [(event.name, event.data["detail"]) for event in events] == [("problem", "stopping")]
        assert rest.process.wait(PATIENCE) == 0


def test_only_the_read_token_may_stand_in_the_url_and_only_here(node):
    with Gateway(node, "--read-token=reader", token="secret") as rest:
        paths = ["watch?for=1ms&token=reader", "watch?token=secret", "watch", "keys?token=reader"]
        statuses = [rest.ask("GET", f"/v1/{path}", Authorization="").status for path in paths]
        assert statuses == [200, 401, 401, 401]


def test_all_shards_of_a_node_with_a_password_tell_what_they_evict():
    flags = ["--shards=3", "--pin=off", "--requirepass=word", "--evict=allkeys-lru"]
    with (
        nodes.cluster(PICCOLO, 1, flags) as (node,),
        Gateway(node, "--node-password=word", token="t") as rest,
    ):
        redis, keys = node.connect(), [f"k{number}" for number in range(100)]
        with watching(rest) as events:
            redis.call_all([("AUTH", "word"), *(("SET", key, "v") for key in keys)])
            assert {brief(next(events)) for _ in keys} == {("put", key, "v") for key in keys}
            redis.call("CONFIG", "SET", "maxmemory", 3)
            assert {brief(next(events)) for _ in keys} == {("delete", key) for key in keys}


def test_a_node_that_is_away_is_logged_once_and_its_lost_keys_are_a_reset(capfd):
    with cluster(1) as (node,), Gateway(node) as rest, watching(rest) as events:
        node.kill()
        assert rest.ask("GET", "/v1/db/1/watch").status == 503
        for header in ({"Last_Event_ID": "0-0"}, {"Accept": "text/event-stream"}):
            with stream(rest, "/v1/db/1/watch", **header) as of_browser:
                assert [event.name for event in of_browser] == ["problem"]
        assert not until(2, lambda: rest.get("k").status != 503)
        node.start()
        assert brief(next(events)) == ("reset", "gap")
        assert until(PATIENCE, rest.is_up)
        rest.put("k", "v")
        assert brief(next(events)) == ("put", "k", "v")
        # Another thread writes the log, which is complete only after a clean exit.
        rest.process.terminate()
        rest.process.wait(PATIENCE)
    log = capfd.readouterr().err
    assert log.count("Connection refused") == log.count("reachable again") == 1, log


def is_watched_and_has_databases(node, newcomer, rest, events):
    nodes.settle([node, newcomer])
    keys = [f"k{number}" for number in range(100)]
    for key in keys:
        assert rest.ask("PUT", f"/v1/db/1/kv/{key}", "other").status == 201
        rest.put(key, "v")
    assert {brief(next(events)) for _ in keys} == {("put", key, "v") for key in keys}
    assert newcomer.metrics()["piccolo_slots_led"] > 0
    assert {rest.ask("GET", f"/v1/db/1/kv/{key}").body for key in keys} == {b"other"}


@pytest.mark.skipif("PICCOLO_RELEASED" not in os.environ, reason="needs the released program")
def test_a_released_node_that_joins_is_watched():
    with cluster(1) as (node,), Gateway(node) as rest, watching(rest) as events:
        node.program = [os.environ["PICCOLO_RELEASED"], *node.program[1:]]
        with nodes.joining(node) as newcomer:
            is_watched_and_has_databases(node, newcomer, rest, events)
