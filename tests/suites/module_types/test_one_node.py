"""The commands of other types, large transfers and recordings."""

import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.nodes import Node, cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused, Reply
from tests.harness.waiting import PATIENCE, until

FLAGS = ["--shards=1", "--pin=off"]
TYPES = {
    "document": b"ReJSON-RL",
    "large-document": b"ReJSON-RL",
    "filter": b"MBbloom--",
    "large-filter": b"MBbloom--",
}
# K is the key, and O another key in the same or in another slot.
WRONG_TYPE_COMMANDS = """GET K, APPEND K a, SETBIT K 0 1, PFADD K a, PFCOUNT K O, BITOP OR O K,
    LLEN K, LRANGE K 0 -1, RPUSH K a, LSET K 0 a, LPOP K, BLPOP O K 1, LMPOP 2 O K LEFT,
    RPOPLPUSH K O, BRPOPLPUSH K O 1, RPOPLPUSH list K, SORT K ALPHA, SORT K BY w* STORE O,
    HGETALL K, HSET K a 1, HSCAN K 0, HRANDFIELD K, HEXPIRE K 1 FIELDS 1 a, HTTL K FIELDS 1 a,
    SUNION K O, SINTERSTORE O K, ZUNIONSTORE O 1 K, ZRANGESTORE O K 0 -1, XREAD STREAMS O K 0 0"""


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with cluster(PICCOLO, 1, FLAGS) as [node], contextlib.closing(node.connect()) as client:
        client.call("RPUSH", "list", "a")
        client.call("JSON.SET", "document", "$", "[1]")
        client.call("BF.ADD", "filter", "a")
        # Over 2 MiB, so that they cross slots in pages.
        client.call("JSON.SET", "large-document", "$", json.dumps(["x" * 1000] * 2300))
        client.call("BF.RESERVE", "large-filter", 0.01, 4_000_000)
        client.call("BF.MADD", "large-filter", *range(6000))
        yield node


@pytest.fixture
def client(node: Node) -> Iterator[Client]:
    with contextlib.closing(node.connect()) as client:
        yield client


def dumps(node: Node) -> list[Reply]:
    with contextlib.closing(node.connect()) as client:
        return client.call_all([("DUMP", key) for key in TYPES])


def await_cut(folder: Path, after_ms: int) -> int:
    def latest() -> int:
        return max((int(it.name.split("-")[-2]) for it in folder.glob("*.changes")), default=0)

    assert until(PATIENCE, lambda: latest() > after_ms)
    return latest()


def restore(backup: str | Path, target: Node, *flags: str) -> subprocess.CompletedProcess[str]:
    command = [str(PICCOLO), "restore", str(backup), f"--to=127.0.0.1:{target.port}", *flags]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)


@pytest.mark.parametrize("key", TYPES)
def test_the_commands_of_other_types_refuse_the_key(node: Node, key: str) -> None:
    for line in WRONG_TYPE_COMMANDS.split(","):
        for other in "other", f"{{{key}}}other":
            words = [{"K": key, "O": other}.get(word, word) for word in line.split()]
            with contextlib.closing(node.connect()) as other, pytest.raises(Refused) as refusal:
                other.call_patiently(*words)
            assert "WRONGTYPE" in str(refusal.value), words


@pytest.mark.parametrize("key", TYPES)
def test_a_key_is_described_as_by_redis(client: Client, key: str) -> None:
    assert client.call_all([("TYPE", key), ("OBJECT", "ENCODING", key)]) == [TYPES[key], b"raw"]
    for name in TYPES[key], TYPES[key].lower(), b"list", b"hash":
        keys = [] if name in (b"list", b"hash") else [key.encode()]
        assert client.call("SCAN", 0, "MATCH", key, "TYPE", name, "COUNT", 99999) == [b"0", keys]
    size = client.call("MEMORY", "USAGE", key)
    assert isinstance(size, bytes) and (int(size) > 2 << 20) == key.startswith("large")


@pytest.mark.parametrize("key", TYPES)
def test_a_value_crosses_slots_and_databases(client: Client, key: str) -> None:
    dump = client.call("DUMP", key)
    client.call("COPY", key, "a")
    # The second copy sends only the difference.
    client.call(*(("BF.ADD", "a", "b") if "filter" in key else ("JSON.ARRINSERT", "a", "$", 1, 2)))
    client.call_all([("COPY", key, "a", "REPLACE"), ("RENAME", "a", "b"), ("MOVE", "b", 1)])
    assert client.call_all([("SELECT", 1), ("DUMP", "b"), ("DEL", "b")]) == [b"OK", dump, b"1"]


def test_a_transaction_renames_a_document_many_times(client: Client) -> None:
    renames = [("RENAME", "document", "a"), ("RENAME", "a", "document")] * 8
    assert client.call_all([("MULTI",), *renames, ("EXEC",)])[-1] == [b"OK"] * len(renames)
    assert client.call("JSON.GET", "document") == b"[1]"


def test_a_recording_has_later_edits(node: Node, client: Client, tmp_path: Path) -> None:
    command = [str(PICCOLO), "backup", f"{tmp_path}/", f"--from=127.0.0.1:{node.port}", "--follow"]
    with subprocess.Popen(command) as recorder:
        try:
            await_cut(tmp_path, 0)
            client.call("JSON.ARRPOP", "large-document", "$", 7)
            client.call("BF.MADD", "filter", *range(300))
            # The first cut that ends after the edits may have begun before them.
            await_cut(tmp_path, await_cut(tmp_path, int(time.time() * 1000)))
        finally:
            recorder.terminate()
    with cluster(PICCOLO, 1, FLAGS) as [target]:
        for flags in [], ["--replace"]:
            result = restore(f"{tmp_path}/", target, "--until=latest", *flags)
            assert result.returncode == 0, result.stderr
            assert dumps(target) == dumps(node)
