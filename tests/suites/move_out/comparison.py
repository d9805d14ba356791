"""Compares all that a move copies, independently of the move's own comparison."""

import contextlib
import json
from collections.abc import Iterator

from tests.harness.nodes import Node, Server
from tests.harness.resp import Client
from tests.suites.follow.keyspace import READS, as_dict, key_pages, read_values

DATABASES = (0, 1, 2, 17)
SHOWN_CHARACTERS_MAX = 300


def differences(source: Server, target: Server) -> list[str]:
    """One line for each key or library that differs. Every short TTL must have ended."""
    ours, theirs = contents(source), contents(target)
    return [
        f"{name}: {_shorten(ours.get(name))} at the source, {_shorten(theirs.get(name))} at the"
        " target"
        for name in sorted(ours.keys() | theirs.keys())
        if ours.get(name) != theirs.get(name)
    ]


def contents(server: Server) -> dict[str, object]:
    found: dict[str, object] = {}
    with contextlib.closing(server.connect()) as client:
        for library in map(as_dict, client.call("FUNCTION", "LIST", "WITHCODE")):
            found[f"library {library[b'library_name'].decode()}"] = library[b"library_code"]
        # Keys in a database that no test writes are differences too.
        listed = client.call("INFO", "keyspace").decode().split()
        numbers = {int(line[2:].partition(":")[0]) for line in listed if line.startswith("db")}
        for database in numbers | set(DATABASES):
            client.call("SELECT", database)
            for keys in key_pages(client):
                values = _page(client, keys, has_metadata=isinstance(server, Node))
                found |= {f"{key.decode()} in {database}": it for key, it in values.items()}
    return found


def _page(client: Client, keys: list[bytes], has_metadata: bool) -> dict[bytes, list[object]]:
    kinds = dict(zip(keys, client.call_all([("TYPE", key) for key in keys]), strict=True))
    values = read_values(client, [key for key in keys if kinds[key] in READS])
    for key, kind in kinds.items():
        if kind not in READS:
            values[key] = [kind, client.call("PEXPIRETIME", key), _module_value(client, key, kind)]
    if has_metadata:
        strings = [key for key, value in values.items() if value[0] == b"string"]
        replies = client.call_all([("PICCOLO.GETMETA", key) for key in strings])
        for key, metadata in zip(strings, replies, strict=True):
            values[key] += [metadata] if metadata else []
    return values


def _module_value(client: Client, key: bytes, kind: bytes) -> object:
    if kind == b"ReJSON-RL":
        return json.loads(client.call("JSON.GET", key))
    return list(_filter_chunks(client, key))


def _filter_chunks(client: Client, key: bytes) -> Iterator[bytes]:
    cursor, chunk = client.call("BF.SCANDUMP", key, 0)
    while cursor != b"0":
        yield chunk
        cursor, chunk = client.call("BF.SCANDUMP", key, cursor)


def _shorten(value: object) -> str:
    text = repr(value)
    half = SHOWN_CHARACTERS_MAX // 2
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:half]}...{text[-half:]}"
