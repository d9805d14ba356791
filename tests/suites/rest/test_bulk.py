"""Import and export."""

import contextlib
import gzip
import http.client
import json
import random

import pytest

from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.gateway import IS_FULL, MIB, Gateway, cluster

MEMORY_BYTES_MAX = 200 * MIB
LINE = b'{"key":"a","value":"1"}\n'


def test_an_export_brings_everything_back(rest, node):
    sizes = [0, 1, 65_536, 65_537, MIB, MIB + 1]
    values = {f"%ff/{size}": random.Random(size).randbytes(size) for size in sizes}
    values["text"] = 'two\n"lines" \u20ac'.encode()
    for key, value in values.items():
        rest.put(f"{key}?ttl=1h", value, Content_Type="a/b", Content_Encoding="br")
    redis = node.connect()
    redis.call("SET", "", "no name")
    end = redis.call("PEXPIRETIME", "text")
    lines = rest.ask("GET", "/v1/bulk").body
    redis.call("FLUSHALL")
    assert rest.ask("POST", "/v1/bulk", lines).json == {"imported": len(values) + 1, "kept": 0}
    for key, value in values.items():
        answer = rest.get(key)
        assert answer.body == value
        assert [answer.headers[f"Content-{name}"] for name in ("Type", "Encoding")] == ["a/b", "br"]
    assert redis.call_all([("PEXPIRETIME", "text"), ("GET", "")]) == [end, b"no name"]


def test_an_import_overwrites_only_when_asked(rest: Gateway) -> None:
    lines = [
        {"key": "a", "value": "old"},
        {"key": "b", "type": "list", "elements": ["old"]},
        {"key": "b", "type": "list", "offset": 1, "elements": ["old"]},
        {"key": "c", "document": "old"},
        {"key": "d", "value": "old"},
    ]
    body = "\n".join(map(json.dumps, lines))
    for key in "abc":
        rest.put(key, "new")
    answer = rest.ask("POST", "/v1/bulk", body)
    assert answer.status == 409 and "(3 kept, 1 imported)" in answer.json["detail"]
    assert [rest.get(key).body for key in "abcd"] == [b"new", b"new", b"new", b"old"]
    assert rest.ask("POST", "/v1/bulk?existing=replace", body).json == {"imported": 4, "kept": 0}
    assert rest.get("a").body == b"old"


def test_a_file_from_windows_is_read_however_it_is_cut(rest):
    text = b'\xef\xbb\xbf{"key":"a","value":"1"}\r\n\r\n{"key":"a","value":"2"}'
    for body in (text, text[:3] + b"\r\n" + text[3:], (bytes([byte]) for byte in text)):
        assert rest.ask("POST", "/v1/bulk?existing=replace", body).json["imported"] == 2
        assert rest.get("a").body == b"2"


def test_a_file_that_cannot_be_read_is_told_why(rest):
    for body, named in [
        (LINE.decode().encode("utf-16"), "UTF-16"),
        (gzip.compress(LINE), "gzip"),
        (b'{"key":"k","value":"v","expires_at_ms":1900000000}', "these are seconds"),
        (LINE.replace(b"1", b"\xfc"), "not UTF-8"),
        (b"[" + LINE.strip() + b"]", "one item per line"),
        (b"x" * (87 * MIB), "exceeds 86 MiB"),
    ]:
        assert named in rest.ask("POST", "/v1/bulk", body).json["detail"]


def test_an_import_stops_at_the_line_that_it_names(rest, node):
    good = b"".join(b'{"key":"%d","value":""}\n' % at for at in range(5000))
    answer = rest.ask("POST", "/v1/bulk", good + b'\n{"key":"k"}\n' + LINE * 100_000)
    assert (answer.status, answer.json["line"]) == (400, 5002)
    assert node.connect().call("DBSIZE") == b"5000"


def test_an_export_that_fails_does_not_look_complete():
    with cluster(1) as (node,), Gateway(node) as rest:
        node.connect().call_all([("SET", at, b"\xff" * MIB) for at in range(64)])
        with rest.open("GET", "/v1/bulk") as answer:
            answer.read(1)
            node.kill()
            with pytest.raises(http.client.IncompleteRead):
                answer.read()


def test_too_many_at_once_are_refused_until_one_is_given_up(rest):
    def is_answered(status):
        return until(PATIENCE, lambda: rest.ask("POST", "/v1/bulk").status == status)

    rest.put("k", b"v" * (32 * MIB))
    with contextlib.ExitStack() as unread:
        for _ in range(16):
            unread.enter_context(rest.open("GET", "/v1/bulk"))
        assert is_answered(503)
    assert is_answered(200)


def test_memory_does_not_grow_with_what_passes(rest, node):
    count = (1024 if IS_FULL else 256) * MIB // 4096
    lines = (b'{"key":"k%d","value":"%s"}\n' % (at, b"v" * 4096) for at in range(count))
    assert rest.ask("POST", "/v1/bulk", lines).json["imported"] == count
    with rest.open("GET", "/v1/bulk") as answer:
        assert len({json.loads(line)["key"] for line in answer}) == count
    print(f"\n{count} lines in and out: {rest.resident_bytes_peak() // MIB} MiB")
    value = random.Random(1).randbytes(64 * MIB)
    rest.put("long", value)
    line = rest.ask("GET", "/v1/bulk?prefix=long").body
    text = json.dumps({"key": "long", "value": ("v" * 63 + "\n") * MIB}).encode()
    node.connect().call("FLUSHALL")
    answer = rest.ask("POST", "/v1/bulk?existing=replace", iter([text, b"\n", line]))
    assert answer.json["imported"] == 2
    is_same = rest.get("long").body == value
    print(f"and a value of 64 MiB: {rest.resident_bytes_peak() // MIB} MiB")
    assert is_same and rest.resident_bytes_peak() < MEMORY_BYTES_MAX


def test_what_is_no_ndjson_is_told_what_it_is(rest):
    for body, cause in [
        (b"[" + LINE + b"]", "an array"),
        (b"\xef\xbb\xbf[\n", "an array"),
        (b"--boundary\r\n" + LINE, "a form"),
        (LINE.strip() * 2, "curl -d"),
        (rb'{"key":"a","value":"\ud83d"}', "surrogate"),
    ]:
        detail = rest.ask("POST", "/v1/bulk", body).json["detail"]
        assert cause in detail and "lines before" not in detail


def test_lines_that_have_expired_are_counted(rest):
    lines = LINE + b'{"key":"a","value":"2","expires_at_ms":1700000000000}'
    counts = rest.ask("POST", "/v1/bulk?existing=replace", lines).json
    assert counts == {"imported": 2, "kept": 0, "expired": 1}
    assert rest.get("a").status == 404
