"""Redis' routines for backups, restores and going back."""

import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from tests.harness.nodes import cluster
from tests.harness.ports import reserved_ports
from tests.harness.project import CERIALIZER, PICCOLO, ROOT
from tests.harness.redis_directory import OLD_FILE, OURS, VALKEY, NotStarted, ask_file, running
from tests.harness.resp import Refused, encode
from tests.harness.waiting import PATIENCE, until

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
ROUTINES = {
    "save": "$CLI save && cp dump.rdb backup",
    "lastsave": """before=$($CLI lastsave); while [ $(date +%s) -le $before ]; do sleep .1; done
        $CLI bgsave; while [ $($CLI lastsave) = $before ]; do :; done; cp dump.rdb backup""",
    "info": """$CLI bgsave; while $CLI info | grep -q rdb_bgsave_in_progress:1; do :; done
        $CLI info | grep -q rdb_last_bgsave_status:ok && cp dump.rdb backup""",
    "shutdown": "$CLI shutdown save && cp dump.rdb backup",
    "sync": "$CLI --rdb backup",
}


def shell(script: str, port: int, directory: Path) -> None:
    script = f"CLI='redis-cli -p {port}'; {script}"
    subprocess.run(["sh", "-c", script], cwd=directory, check=True, timeout=PATIENCE)


@pytest.mark.parametrize("routine", ROUTINES)
@pytest.mark.parametrize("flags", [(), ("--save", "", "--io-threads", "2")], ids=["wal", "no-wal"])
def test_a_backup_has_the_current_data(
    tmp_path: Path, routine: str, flags: tuple[str, ...]
) -> None:
    (tmp_path / "dump.rdb").write_bytes(OLD_FILE)
    with running(tmp_path, *flags) as server:
        server("SET state new")
        shell(ROUTINES[routine], server.port, tmp_path)
    assert ask_file(tmp_path / "backup") == b"new"
    assert OLD_FILE in [it.read_bytes() for it in tmp_path.glob("dump.rdb*") if it.is_file()]


@pytest.mark.parametrize("how", ["SIGTERM", "SHUTDOWN"])
def test_valkey_and_piccolo_take_turns(tmp_path: Path, how: str) -> None:
    for turn, program in enumerate([VALKEY, OURS, VALKEY, OURS, OURS, VALKEY]):
        with running(tmp_path, program=program) as server:
            assert server(f"RPUSH list {turn}") == server("INCR n") == b"%d" % (turn + 1)
            assert server("HLEN hash") == (b"1" if turn == 5 else b"0")
            if turn == 4:
                # Needs Valkey's own format, although the last file had that of Redis 7.0.
                server("HSETEX hash EX 9000 FIELDS 1 field value")
            server.stop(how)
    assert len(list(tmp_path.glob("*.replaced-*"))) == 1


def test_with_an_aof_each_turn_has_all_keys_or_is_refused(tmp_path: Path) -> None:
    flags = ("--appendonly", "yes")
    for turn, program in enumerate([OURS, OURS, VALKEY], 1):
        with running(tmp_path, *flags, program=program) as server:
            assert server("INCR n") == b"%d" % turn
            assert not (tmp_path / "appendonly.aof").exists()
            server.stop()
    for words, obstacle in [("AOF", "appendonlydir"), ("has changed", "dump.rdb.piccolo")]:
        with pytest.raises(NotStarted, match=words), running(tmp_path, *flags):
            pass
        shutil.rmtree(tmp_path / obstacle)
    with running(tmp_path, *flags) as server:
        assert server("GET n") == b"3"


def test_the_link_as_aof_is_removed_only_if_it_has_no_commands(tmp_path: Path) -> None:
    flags, aof = ("--appendonly", "yes"), tmp_path / "appendonly.aof"
    with running(tmp_path, *flags) as server:
        server.stop()
    (tmp_path / "dump.rdb").write_bytes(OLD_FILE)
    shutil.rmtree(tmp_path / "dump.rdb.piccolo")
    with running(tmp_path, *flags) as server:
        assert server("GET state") == b"old"
        server.stop()
    # Redis 6 appends to the file that it has loaded.
    aof.write_bytes(aof.read_bytes() + encode("SET", "state", "new"))
    with pytest.raises(NotStarted, match="AOF"), running(tmp_path, "--save", ""):
        pass
    assert aof.exists()


def test_a_backup_is_loaded_only_if_it_is_whole_and_no_write_is_unsaved(tmp_path: Path) -> None:
    dump = tmp_path / "dump.rdb"
    dump.write_bytes(OLD_FILE)
    with running(tmp_path) as server:
        server("FLUSHALL")
        server.stop()
    dump.write_bytes(OLD_FILE[:-12])
    with pytest.raises(NotStarted, match="replace the file"), running(tmp_path):
        pass
    assert not list(tmp_path.glob("*.replaced-*"))
    dump.write_bytes(OLD_FILE)
    with running(tmp_path) as server:
        assert server("GET state") == b"old"
        server.stop()
    with running(tmp_path) as server:
        server("SET state unsaved")
        server.stop("SHUTDOWN NOSAVE")
        assert "latest writes are not in" in server.log.read_text()
    dump.write_bytes(OLD_FILE)
    with pytest.raises(NotStarted, match="has changed"), running(tmp_path):
        pass


@pytest.mark.parametrize("points", ["", "900 1"])
def test_only_the_files_of_others_are_kept(tmp_path: Path, points: str) -> None:
    for turn in range(3):
        with running(tmp_path, "--save", points) as server:
            assert server("INCR n") == b"%d" % (turn + 1)
            if turn == 1:
                (tmp_path / "dump.rdb").write_text("the operator's")
            server("SAVE")
    assert [it.read_text() for it in tmp_path.glob("*.original-*")] == ["the operator's"]


def test_info_counts_changes_and_save_points_apply(tmp_path: Path) -> None:
    (tmp_path / "dump.rdb").write_bytes(OLD_FILE)
    with running(tmp_path, "--io-threads", "2") as server:
        server.client.call_all([("GET", "state"), ("SCRIPT", "LOAD", "return 1"), ("DEL", "no")])
        assert server.info("changes_since_last_save") == "0"
        server.client.call_all([("SET", "state", "new"), ("FUNCTION", "LOAD", LIBRARY)])
        assert server.info("changes_since_last_save") == "2"
        server.client.call("CONFIG", "SET", "save", "1 2")
        server.wait_for("saves", "1")
        assert server.info("changes_since_last_save") == "0"
        assert ask_file(tmp_path / "dump.rdb", "FCALL f 0") == b"7"
        server.client.call("CONFIG", "SET", "save", "")
        server("SET state unsaved")
        server.stop()
    assert ask_file(tmp_path / "dump.rdb") == b"new"
    with running(tmp_path) as server:
        assert (server("GET state"), server.info("changes_since_last_save")) == (b"unsaved", "1")


@pytest.mark.parametrize(("points", "word"), [("", "save"), ("900 1", "nosave")])
def test_shutdown_on_sigterm_overrides_save(tmp_path: Path, points: str, word: str) -> None:
    with running(tmp_path, "--save", points, "--shutdown-on-sigterm", word) as server:
        server("CLIENT PAUSE 1000000 ALL")
        server.stop()
    assert (tmp_path / "dump.rdb").exists() == (word == "save")


def test_data_that_the_format_cannot_hold_fails_the_save_unless_dropped(tmp_path: Path) -> None:
    flags = ("--piccolo-rdb-format", "valkey-9.1")
    with running(tmp_path, *flags) as server:
        server("BF.ADD filter item")
        with pytest.raises(Refused, match=r"Bloom filter.*piccolo-rdb-drop"):
            server("SAVE")
    with running(tmp_path, *flags, "--piccolo-rdb-drop", "bloom-filters,functions") as server:
        assert (server("SAVE"), server("DBSIZE")) == (b"OK", b"1")
    assert ask_file(tmp_path / "dump.rdb", "DBSIZE") == b"0"
    with pytest.raises(NotStarted, match="one of"), running(tmp_path, flags[0], "redis-1"):
        pass


def put_with_content_type(node_port: int) -> None:
    with reserved_ports(1) as [port]:
        flags = f"--listen 127.0.0.1:{port} --nodes 127.0.0.1:{node_port}"
        put = f"curl -fs -X PUT -H content-type:text/csv -d new 127.0.0.1:{port}/v1/kv/state"
        with subprocess.Popen([CERIALIZER, *flags.split()]) as gateway:
            try:
                assert until(PATIENCE, lambda: subprocess.call(put.split()) == 0)
            finally:
                gateway.kill()


def test_a_content_type_stops_no_save_and_no_download(tmp_path: Path) -> None:
    with running(tmp_path) as server:
        put_with_content_type(server.port)
        server.stop("SHUTDOWN SAVE")
        assert "dropped the content type of 1 key" in server.log.read_text()
    with cluster(PICCOLO, 1, []) as [node]:
        put_with_content_type(node.port)
        shell(ROUTINES["sync"], node.port, tmp_path)
    assert [ask_file(tmp_path / it) for it in ("dump.rdb", "backup")] == [b"new"] * 2


def test_two_servers_in_one_dir_keep_their_own_keys(tmp_path: Path) -> None:
    with running(tmp_path) as first, running(tmp_path) as second:
        for server in (first, second):
            server(f"SET state {server.port}")
            server.stop()
    assert ask_file(tmp_path / "dump.rdb") == b"%d" % first.port
    with running(tmp_path, port=second.port) as server:
        assert server("GET state") == b"%d" % second.port


def test_sync_serves_libraries_alone_but_no_replica_and_no_limited_user(tmp_path: Path) -> None:
    with running(tmp_path) as server:
        server.client.call_all([("SET", "state", "new"), ("FUNCTION", "LOAD", LIBRARY)])
        shell("$CLI --functions-rdb backup", server.port, tmp_path)
        assert [ask_file(tmp_path / "backup", it) for it in ("FCALL f 0", "DBSIZE")] == [b"7", b"0"]
        for line in ("SYNC", "PSYNC ? -1", "REPLCONF listening-port 1"):
            with pytest.raises(Refused, match="replication protocol"):
                server(line)
        for line in ("ACL SETUSER some on >p +@all ~some:*", "AUTH some p", "REPLCONF rdb-only 1"):
            server(line)
        with pytest.raises(Refused, match="NOPERM"):
            server("SYNC")


def test_sync_sends_the_keys_of_a_whole_cluster(tmp_path: Path) -> None:
    with cluster(PICCOLO, 2, ["--replicas=1", "--shards=2"]) as nodes:
        nodes[0].connect().call_all([("SET", it, f"{it:040000}") for it in range(200)])
        shell("$CLI --rdb other & $CLI --rdb backup && wait $!", nodes[1].port, tmp_path)
    assert [ask_file(tmp_path / it, "DBSIZE") for it in ("backup", "other")] == [b"200"] * 2


def test_a_directory_of_0_5_0_is_saved_whole(tmp_path: Path) -> None:
    with tarfile.open(ROOT / "tests/data/release-0.5.0-redis-server.tar.gz") as archive:
        archive.extractall(tmp_path)
    original = (tmp_path / "dump.rdb").read_bytes()
    counts = []
    for _ in range(2):
        with running(tmp_path, "--databases", "32") as server:
            counts.append([server(f"SELECT {it}") and server("DBSIZE") for it in range(32)])
            server.stop("SHUTDOWN SAVE")
        shutil.rmtree(tmp_path / "dump.rdb.piccolo")
    assert counts[0] == counts[1] != [b"0"] * 32
    assert original in [it.read_bytes() for it in tmp_path.glob("*.original-*")]


def test_the_stored_markers_keep_their_format(tmp_path: Path) -> None:
    """The fixture was stopped with a final save, after `SET state saved`."""
    for name, expected in [("kept", b"saved"), ("restored", b"old")]:
        with tarfile.open(ROOT / "tests/data/rdb-markers-1.tar.gz") as archive:
            archive.extractall(tmp_path / name)
        (tmp_path / name / "dump.rdb.piccolo/rdb.loaded").unlink()
        if name == "restored":
            (tmp_path / name / "dump.rdb").write_bytes(OLD_FILE)
        with running(tmp_path / name) as server:
            assert server("GET state") == expected
            assert ("replaced" in server.log.read_text()) == (name == "restored")


def test_the_wal_of_a_small_cache_is_rewritten_early(tmp_path: Path) -> None:
    def wal_mib() -> int:
        text = subprocess.run(["du", "-sm", tmp_path], capture_output=True, check=False).stdout
        return int(text.split()[0])

    with running(tmp_path, "--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru") as server:
        for key in range(1500):
            server.client.call("SET", key, bytes(100_000))
        assert until(PATIENCE, lambda: wal_mib() < 70)
