"""JSON documents and Bloom filters in imports, comparisons and exports."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.nodes import Node, Redis, redis_server
from tests.harness.project import PICCOLO, ROOT
from tests.suites.follow.keyspace import send
from tests.suites.follow.program import command, run

FILE = ROOT / "tests/data/modules.rdb"
COMMANDS = ";".join(it for it in FILE.with_suffix(".txt").read_text().splitlines() if it[0] != "#")
# Each takes more than one batched request. The filter's second layer starts within a chunk.
LARGE = (
    f'JSON.SET long $ ["{"x" * 600_000}"]; BF.RESERVE wide 0.01 20 EXPANSION 32768;'
    f"BF.MADD wide {' '.join(map(str, range(40)))}; EXPIRE long 900; EXPIRE wide 900"
)


@pytest.fixture
def loaded(tmp_path: Path) -> Iterator[Redis]:
    """A `piccolo redis-server` in place of the Redis that has saved the file."""
    shutil.copy(FILE, tmp_path / "dump.rdb")
    (tmp_path / "redis-server").symlink_to(PICCOLO)
    modules = ["--loadmodule", "/opt/rejson.so", "--loadmodule", "redisbloom.so"]
    with redis_server("--dir", str(tmp_path), *modules, program=tmp_path / "redis-server") as it:
        yield it


def export(server: Node | Redis, file: Path, *flags: str) -> list[object]:
    return [PICCOLO, "export", file, f"--from=127.0.0.1:{server.port}", *flags]


def test_a_file_of_redis_gives_what_its_commands_give(loaded: Redis, target: Node) -> None:
    send(target, COMMANDS)
    run(command(loaded, target, "--verify"), 0, "compared 9 keys: 0 differences")


def test_an_import_replaces_small_and_large_keys(loaded: Redis, target: Node) -> None:
    send(loaded, LARGE)
    send(target, "SET user old; SET long old; BF.ADD wide old")
    run(command(loaded, target), 1, "already has 3 keys")
    run(command(loaded, target, "--replace"), 0, "imported 11 keys")
    run(command(loaded, target, "--verify"), 0, "0 differences")
    assert send(target, "BF.MEXISTS wide 0 39 old") == [b"1", b"1", b"0"]


def test_an_exported_file_has_the_same_keys(loaded: Redis, target: Node, tmp_path: Path) -> None:
    send(loaded, LARGE)
    run(export(loaded, tmp_path / "out"), 0, "needs RedisBloom")
    run([PICCOLO, "import", tmp_path / "out", f"--to=127.0.0.1:{target.port}"], 0, "11 keys")
    run(command(loaded, target, "--verify"), 0, "0 differences")


def test_a_server_without_modules_loads_an_export(target: Node, tmp_path: Path) -> None:
    deep = "[" * 128 + "]" * 128
    send(target, f"JSON.SET deep $ {deep}; BF.ADD filter a")
    words = export(target, tmp_path / "dump.rdb")
    run(words, 1, "1 key with JSON of 128 levels")
    run([*words, "--format=valkey-9.1"], 1, "1 key with a Bloom filter")
    run([*words, "--drop=json-type,bloom-filters"], 0, "dropped 1 key")
    with redis_server("--dir", str(tmp_path)) as redis:
        assert send(redis, "GET deep") == deep.encode()


def test_a_target_without_modules_gets_the_other_keys(loaded: Redis, source: Redis) -> None:
    send(loaded, "SET plain 1")
    output = run(command(loaded, source), 1, "9 keys were skipped")
    assert "load a JSON module" in output and "load RedisBloom" in output
    assert send(source, "KEYS *") == [b"plain"]


def test_a_comparison_ignores_only_how_servers_differ(loaded: Redis, target: Node) -> None:
    equal = {'{"a":1,"b":2}': '{"b":2.0,"a":1}', "0.21291890726713458": "0.21291890726713456"}
    different = {
        "[1,2]": "[2,1]",
        "[1]": "[1,1]",
        "[]": "{}",
        '{"a":1}': '{"b":1}',
        "1800000000.001": "1800000000.002",
        "9007199254740992": "9007199254740993",
    }
    send(loaded, "FLUSHALL; BF.ADD bits a; BF.RESERVE growth 0.1 9")
    send(target, "BF.ADD bits b; BF.RESERVE growth 0.1 9 EXPANSION 3")
    for one, other in (equal | different).items():
        send(loaded, f"JSON.SET {one} $ {one}")
        send(target, f"JSON.SET {one} $ {other}")
    output = run(command(loaded, target, "--verify"), 1, f": {len(different) + 2} differences")
    for key in [*different, "bits", "growth"]:
        assert f"`{key}` of database 0 differs in value" in output.replace("\\", "")


def test_neither_side_has_to_allow_payloads(loaded: Redis, target: Node) -> None:
    send(loaded, "ACL SETUSER default -dump -restore")
    run(command(loaded, target), 0, "imported 9 keys")
    send(loaded, "FLUSHALL")
    run(command(target, loaded), 0, "imported 9 keys")
    run(command(target, loaded, "--verify"), 0, "0 differences")


def test_migrate_moves_both_types(loaded: Redis, target: Node) -> None:
    for key in ("user", "grown"):
        payload = send(loaded, f"DUMP {key}")
        send(loaded, f"MIGRATE 127.0.0.1 {target.port} {key} 0 60000")
        assert [send(it, f"DUMP {key}") for it in (loaded, target)] == [None, payload]
