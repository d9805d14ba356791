"""Keys that hold a hash, a list, a set, a sorted set or a stream."""

import http.client
import json

import pytest

from tests.suites.rest.events import watching
from tests.suites.rest.gateway import MIB, op, statuses

KINDS = ["hash", "list", "set", "zset"]
FAR = 4_102_444_800_000
MANY = [b"%d" % number for number in range(2000)]

each_kind = pytest.mark.parametrize("kind", KINDS)


def fill(redis, kind, key, strings):
    scores = ["0.1", "-inf", "1e300"]
    adding = {
        "hash": lambda at, string: ("HSET", key, at, string),
        "list": lambda _, string: ("RPUSH", key, string),
        "set": lambda _, string: ("SADD", key, string),
        "zset": lambda at, string: ("ZADD", key, scores[at % 3], string),
    }
    redis.call_all([adding[kind](*one) for one in enumerate(strings)])


def held(redis, key):
    match redis.call("TYPE", key):
        case b"hash":
            strings = redis.call("HGETALL", key)
            elements = dict(zip(strings[::2], strings[1::2], strict=True))
        case b"set":
            elements = set(redis.call("SMEMBERS", key))
        case b"zset":
            elements = redis.call("ZRANGE", key, 0, -1, "WITHSCORES")
        case _:
            elements = redis.call("LRANGE", key, 0, -1)
    return elements, redis.call("PEXPIRETIME", key)


@each_kind
def test_what_is_for_strings_says_how_to_read_it_and_changes_nothing(rest, node, kind):
    redis = node.connect()
    fill(redis, kind, "k", ["1"])
    before = held(redis, "k")
    problems = [rest.get("k", **more).json for more in ({}, {"Range": "bytes=0-0"})]
    problems += rest.batch([op(name, "k") for name in ("get", "getdel", "incr")])
    problems += [rest.ask("POST", "/v1/kv/k?op=append", body).json for body in ("", "v" * MIB)]
    assert all(one["status"] == 409 and "HGETALL" in one["detail"] for one in problems), problems
    assert held(redis, "k") == before


@pytest.mark.parametrize("strings", [["1"], MANY], ids=["small", "large"])
def test_what_is_for_any_key_works(rest, node, strings):
    redis, other = node.connect(), f'"{1:016}"'
    for kind in KINDS:
        fill(redis, kind, kind, strings)
    ends = [op("expire", kind, expires_at_ms=FAR) for kind in KINDS]
    assert statuses(rest.batch([*ends, op("persist", "set")])) == [200] * 5
    assert held(redis, "list") == (redis.call("LRANGE", "list", 0, len(strings)), b"%d" % FAR)
    assert redis.call_all([("TTL", "set"), ("SCARD", "set")]) == [b"-1", b"%d" % len(strings)]
    refused = rest.ask("PUT", "/v1/kv/hash", "v", If_None_Match="*")
    redis.call("HSET", "hash", "new", "v")
    late = rest.ask("DELETE", "/v1/kv/hash", If_Match=f"{other}, {refused.headers['ETag']}")
    done = rest.ask("DELETE", "/v1/kv/hash", If_Match=f"{other}, {late.headers['ETag']}")
    assert [refused.status, late.status, done.status] == [412, 412, 204]
    rest.put("zset?ttl=keep", "v")
    assert rest.get("zset").body == b"v"
    keys, page = set(), {"cursor": "0"}
    while page["cursor"]:
        page = rest.ask("GET", f"/v1/keys?cursor={page['cursor']}").json
        keys.update(page["keys"])
    assert keys == {"list", "set", "zset"}


@each_kind
def test_a_watcher_hears_the_type_and_no_value(rest, node, kind):
    redis = node.connect()
    with watching(rest) as events:
        fill(redis, kind, "k", MANY[:200])
        redis.call_all([("PEXPIREAT", "k", FAR), ("DEL", "k")])
        for _ in range(200):
            name, data, _ = next(events)
            assert name == "put" and data.pop("version")
            assert data == {"key": "k", "type": kind, "ttl_ms": None}
        assert next(events).data["expires_at_ms"] == FAR
        assert next(events).name == "delete"


@each_kind
def test_an_export_brings_them_back_however_often_it_is_imported(rest, node, kind):
    redis, path = node.connect(), "/v1/db/3/bulk"
    redis.call("SELECT", 3)
    long = [bytes([at]) * MIB for at in range(20)]
    samples = {b"\xff": [b"", b"\xfe", b'"\n'], "many": MANY, "uneven": MANY[:100] + long}
    for key, strings in samples.items():
        fill(redis, kind, key, strings)
    redis.call("PEXPIREAT", "many", FAR)
    before, lines = [held(redis, key) for key in samples], rest.ask("GET", path).body
    redis.call_all([("FLUSHDB",), ("SET", "many", "in the way")])
    assert rest.ask("POST", f"{path}?existing=keep", lines).json == {"imported": 2, "kept": 1}
    assert redis.call("GET", "many") == b"in the way"
    assert rest.ask("POST", f"{path}?existing=replace", lines).json == {"imported": 3, "kept": 0}
    is_same = [held(redis, key) for key in samples] == before
    assert is_same and rest.resident_bytes_peak() < 200 * MIB


def test_a_line_of_a_list_may_come_twice_but_not_be_missing(rest, node):
    def send(*offsets, query="existing=replace", **more):
        lines = (
            {"key": "k", "type": "list", "offset": at, "elements": [str(at)]} for at in offsets
        )
        text = "\n".join(json.dumps(line | more) for line in lines)
        return rest.ask("POST", f"/v1/bulk?{query}", text)

    assert [send(0, 1).status, send(1, 2).status] == [200, 200]
    assert send(1, query="existing=keep").status == 400
    assert node.connect().call("LRANGE", "k", 0, -1) == [b"0", b"1", b"2"]
    assert "line 2: the elements before" in send(0, 2).json["detail"]
    assert send(1, type="set", expires_at_ms=1).status == 400
    assert node.connect().call("LRANGE", "k", 0, -1) == [b"0"]
    assert send(0, 1, expires_at_ms=1).json == {"imported": 1, "kept": 0, "expired": 1}
    assert rest.get("k").status == 404


def test_a_bad_line_leaves_its_key_alone(rest):
    rest.put("k", "v")
    for fields, named in [
        ({"type": "stream", "elements": ["a"]}, "write hash, list"),
        ({"elements": ["a"]}, "missing field `type`"),
        ({"type": "set", "elements": []}, "must not be empty"),
        ({"type": "hash", "elements": ["a", "b"]}, '["field","value"]'),
        ({"type": "zset", "elements": [["a", 1], ["b", "nan"]]}, "elements[1]"),
        ({"type": "list", "elements": ["a"], "ttl_ms": 0}, "ttl_ms"),
        ({"type": "list", "elements": ["a"], "offset": 1}, "WRONGTYPE"),
    ]:
        problem = rest.ask("POST", "/v1/bulk?existing=replace", {"key": "k", **fields}).json
        assert problem["status"] == 400 and named in problem["detail"]
    assert rest.get("k").body == b"v"


def test_an_export_breaks_off_at_an_element_that_is_too_long(rest, node):
    fill(node.connect(), "list", "k", [bytes(17 * MIB)])
    with pytest.raises((http.client.IncompleteRead, http.client.RemoteDisconnected)):
        rest.ask("GET", "/v1/bulk")


def test_a_stream_is_watched_and_is_said_to_be_left_out_of_an_export(rest, node):
    redis = node.connect()
    with watching(rest) as events:
        redis.call("XADD", "k", "*", "f", "v")
        assert next(events).data["type"] == "stream"
    problem = rest.get("k").json
    assert problem["status"] == 409 and "stream" in problem["detail"]
    export = rest.ask("GET", "/v1/bulk").body
    assert json.loads(export) == {"key": "k", "type": "stream", "left_out": True}
    assert rest.ask("POST", "/v1/bulk", export).json == {"imported": 0, "kept": 0, "left_out": 1}
    assert redis.call("XLEN", "k") == b"1"
