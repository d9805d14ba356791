"""Reads and compares whole keyspaces, independently of `--verify`."""

import contextlib
import time

from tests.harness.resp import Refused, encode

READS = {
    b"none": "EXISTS {}",
    b"string": "GET {}",
    b"list": "LRANGE {} 0 -1",
    b"set": "SMEMBERS {}",
    b"zset": "ZRANGE {} 0 -1 WITHSCORES",
    b"hash": "HGETALL {}",
    b"stream": "XINFO STREAM {} FULL COUNT 0",
}
STREAM_FIELDS = b"entries last-generated-id max-deleted-entry-id entries-added".split()


def send(server, lines):
    """Runs commands that are separated by `;`, and returns the last reply."""
    with contextlib.closing(server.connect()) as client:
        return client.call_all([line.split() for line in lines.split(";")])[-1]


def info(server, name):
    return send(server, "INFO").decode().split(f"\n{name}:")[1].split()[0]


def assert_equal(sources, target, databases=(0,)):
    """Returns the number of keys. Every short TTL must have ended."""
    total = 0
    for database in databases:
        expected = set()
        with contextlib.closing(target.connect()) as ours:
            ours.call("SELECT", database)
            for source in sources:
                with contextlib.closing(source.connect()) as theirs:
                    theirs.call("SELECT", database)
                    for keys in key_pages(theirs):
                        assert read_values(ours, keys) == read_values(theirs, keys)
                        expected.update(keys)
            surplus = [key for keys in key_pages(ours) for key in keys if key not in expected]
        assert not surplus
        total += len(expected)
    return total


def now_millis():
    return int(time.time() * 1000)


def _call_leniently(client, commands):
    """As `call_all`, with None for an error."""
    client.socket.sendall(b"".join(encode(*words) for words in commands))
    replies = [None] * len(commands)
    for at in range(len(commands)):
        with contextlib.suppress(Refused):
            replies[at] = client.reply()
    return replies


def key_pages(client):
    cursor = 0
    while cursor != b"0":
        cursor, keys = client.call("SCAN", cursor, "COUNT", 1000)
        yield keys


def read_values(client, keys):
    kinds = client.call_all([("TYPE", key) for key in keys])
    expiries = client.call_all([("PEXPIRETIME", key) for key in keys])
    reads = [
        READS[kind].format(key.decode()).split() for key, kind in zip(keys, kinds, strict=True)
    ]
    rows = zip(keys, kinds, expiries, client.call_all(reads), strict=True)
    # A server may still list a hash whose fields have all expired.
    values = {
        key: [kind, expiry, _normalize(kind, reply)]
        for key, kind, expiry, reply in rows
        if kind != b"none" and reply != []
    }
    hashes = {key: sorted(value[2]) for key, value in values.items() if value[0] == b"hash"}
    reads = [("HPEXPIRETIME", key, "FIELDS", len(names), *names) for key, names in hashes.items()]
    for key, times in zip(hashes, _call_leniently(client, reads), strict=True):
        values[key].append(times or [b"-1"] * len(hashes[key]))
    return values


def _normalize(kind, reply):
    match kind:
        case b"set":
            return sorted(reply)
        case b"hash":
            return as_dict(reply)
        case b"zset":
            return {member: float(score) for member, score in as_dict(reply).items()}
        case b"stream":
            stream = as_dict(reply)
            groups = [_group(as_dict(group)) for group in stream[b"groups"]]
            return [stream[name] for name in STREAM_FIELDS], groups
    return reply


def _group(group):
    pending = [(entry, consumer, count) for entry, consumer, _, count in group[b"pending"]]
    consumers = [consumer[1] for consumer in group[b"consumers"]]
    return group[b"name"], group[b"last-delivered-id"], group[b"entries-read"], pending, consumers


def as_dict(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))
