"""Each release of Redis and Valkey takes its directory back, or else refuses to start."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.preload import Preload
from tests.harness.redis_directory import OLD_FILE, OURS, NotStarted, Server, running
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

SERVERS = {
    "redis-7.0": "redis-server",
    "redis-7.4": os.environ.get("PICCOLO_REDIS_7_4", ""),
    "redis-8.8": os.environ.get("PICCOLO_REDIS_8", ""),
    "valkey-9.0": os.environ.get("PICCOLO_VALKEY_9_0", ""),
    "valkey-9.1": os.environ.get("PICCOLO_VALKEY", ""),
}
EVERY_SERVER = pytest.mark.parametrize("program", SERVERS.values(), ids=list(SERVERS))
APPENDS = ("--appendonly", "yes")
MANIFEST = "appendonlydir/appendonly.aof.manifest"
NOBODY = 65534
# Releases encode a string of this length in two ways.
UNPORTABLE = "x" * 16378
WRITES = [
    ("HSET", "hash", "field", 1),
    ("HEXPIREAT", "hash", 4 * 10**9, "FIELDS", 1, "field"),
    ("XADD", "stream", "1-1", "long", UNPORTABLE, "next", "value"),
    ("XGROUP", "CREATE", "stream", "group", 0),
    ("XREADGROUP", "GROUP", "group", "consumer", "STREAMS", "stream", ">"),
    ("XADD", "once", "IDMP", "producer", "id", "*", "field", 1),
    ("FUNCTION", "LOAD", "#!lua name=l\nserver.register_function('f', function() return 7 end)"),
]
READS = """DBSIZE; HEXPIRETIME hash FIELDS 1 field; XRANGE stream - +; XREVRANGE stream + -;
    XPENDING stream group; XADD once IDMP producer id * field 1; FCALL f 0"""


def attempt(server: Server, *words: object) -> object:
    try:
        return server.client.call(*words)
    except Refused:
        return Refused


def count_keys(directory: Path, program: str) -> object:
    """`None` if the server refuses a copy of the directory because of the manifest."""
    copy = directory.with_name(f"{directory.name}-copy")
    shutil.copytree(directory, copy)
    try:
        with running(copy, *APPENDS, program=[program]) as theirs:
            return theirs("DBSIZE")
    except NotStarted as log:
        if "MANIFEST" not in str(log):
            raise
        return None
    finally:
        shutil.rmtree(copy)


@EVERY_SERVER
def test_a_server_loads_all_that_it_can_hold(tmp_path: Path, program: str) -> None:
    """The data comes only after the server's own file is gone."""
    with running(tmp_path, program=[program]) as theirs:
        writes = [it for it in WRITES if attempt(theirs, *it) is not Refused]
        reads = [it.split() for it in READS.split(";") if attempt(theirs, *it.split()) != Refused]
        theirs.client.call_all([("FLUSHALL",), ("FUNCTION", "FLUSH")])
        theirs.stop()
    with running(tmp_path) as ours:
        ours.stop()
    [original] = tmp_path.glob("*.original-*")
    original.unlink()
    (fetched := tmp_path / "fetched").mkdir()
    with running(tmp_path) as ours:
        ours.client.call_all(writes)
        expected = ours.client.call_all(reads)
        fetch = f"redis-cli -p {ours.port} --rdb dump.rdb"
        subprocess.run(fetch.split(), cwd=fetched, check=True, timeout=PATIENCE)
        ours.stop()
    for directory in (tmp_path, fetched):
        with running(directory, program=[program]) as theirs:
            assert theirs.client.call_all(reads) == expected


def test_what_the_old_server_cannot_hold_is_kept_and_logged(tmp_path: Path) -> None:
    with running(tmp_path, program=[SERVERS["redis-7.0"]]) as theirs:
        theirs.stop()
    with running(tmp_path) as ours:
        ours.client.call_all(WRITES[:2])
        ours.stop()
        assert "Redis 7.0 cannot hold 1 key with field TTLs" in ours.log.read_text()
    with running(tmp_path, program=[SERVERS["redis-7.4"]]) as theirs:
        assert theirs("HEXPIRETIME hash FIELDS 1 field") == [b"4000000000"]


@EVERY_SERVER
def test_with_an_aof_a_stop_leaves_all_keys_or_a_refusal(tmp_path: Path, program: str) -> None:
    stops = ["SIGTERM", "SHUTDOWN NOSAVE", "SHUTDOWN", "kill", "SHUTDOWN SAVE"]
    for count, how in enumerate(stops, 1):
        with running(tmp_path, *APPENDS, "--save", "") as ours:
            ours(f"SET {count} value")
            if how == "SHUTDOWN SAVE":
                # A link fails, as on a file system that has none.
                (tmp_path / "appendonly.aof").touch()
            if how != "kill":
                ours.stop(how)
        is_saved = how not in ("kill", "SHUTDOWN NOSAVE")
        assert count_keys(tmp_path, program) == (b"%d" % count if is_saved else None)


@pytest.mark.parametrize("is_changed", [True, False])
def test_a_kill_at_any_step_of_the_final_save_leaves_all_keys_or_a_refusal(
    tmp_path: Path, preload: Preload, is_changed: bool
) -> None:
    hold, found = preload.save_hangs_at_fsync, list[object]()
    while hold.calls >= hold.value:
        with running(tmp_path, *APPENDS, program=[*preload.prefix, *OURS]) as ours:
            hold.value, step = 0, len(found) + 1
            ours("SAVE")
            assert ours(f"SETNX {step} value") == b"1"
            if not is_changed:
                ours("SAVE")
            hold.calls, hold.value = 0, step
            ours.process.terminate()
            assert until(PATIENCE, lambda: hold.calls == hold.value or ours.process.poll() == 0)
        count = count_keys(tmp_path, SERVERS["valkey-9.1"])
        assert count in (None, b"%d" % step)
        found.append(count is not None)
    assert found[-1]
    assert any(found[:4]) != is_changed


def test_a_failed_first_load_leaves_no_manifest(tmp_path: Path) -> None:
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0009 is cut off")
    with pytest.raises(NotStarted), running(tmp_path, *APPENDS) as ours:
        ours("PING")
    assert not (tmp_path / MANIFEST).exists()


def test_appendonly_at_run_time_keeps_redis_from_starting_empty(tmp_path: Path) -> None:
    with running(tmp_path) as ours:
        ours.client.call_all([("SET", "k", 1), ("CONFIG", "SET", "appendonly", "yes")])
        assert until(PATIENCE, (tmp_path / MANIFEST).exists)
        assert count_keys(tmp_path, SERVERS["redis-7.0"]) is None
        ours.stop()
    assert count_keys(tmp_path, SERVERS["redis-7.0"]) == b"1"


def test_a_save_as_root_keeps_the_owner(tmp_path: Path) -> None:
    (dump := tmp_path / "dump.rdb").write_bytes(OLD_FILE)
    os.chown(dump, NOBODY, NOBODY)
    with running(tmp_path) as ours:
        ours.stop()
    assert dump.read_bytes() != OLD_FILE
    assert (dump.stat().st_uid, dump.stat().st_gid) == (NOBODY, NOBODY)
