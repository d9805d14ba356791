"""Saves with kills, writers and a full disk."""

import contextlib
import itertools
import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.preload import Preload
from tests.harness.redis_directory import OLD_FILE, OURS, Server, ask_file, running
from tests.harness.resp import Client, Refused, encode
from tests.harness.waiting import PATIENCE, until

SPREAD = ("--io-threads", "2", "--piccolo-single-slot-databases", "none")


def hold_save(server: Server, preload: Preload, fsync: int, *command: str) -> bool:
    """Sends the command. Returns whether its save has that many fsyncs, and waits at the last."""
    control, saves = preload.save_hangs_at_fsync, server.log.read_text().count("DB saved")
    control.calls, control.value = 0, fsync
    with contextlib.closing(Client(server.port)) as client:
        client.socket.sendall(encode(*command))
        assert until(
            PATIENCE,
            lambda: control.calls == fsync or server.log.read_text().count("DB saved") > saves,
        )
    return control.calls == fsync


@pytest.mark.parametrize("command", ["SAVE", "SHUTDOWN"])
def test_a_kill_at_any_step_loses_nothing(tmp_path: Path, preload: Preload, command: str) -> None:
    """An fsync follows each step. The second save starts from what the first kill has left."""
    seen = set()
    for step in itertools.count(1):
        directory, in_file = tmp_path / str(step), b"old"
        directory.mkdir()
        (directory / "dump.rdb").write_bytes(OLD_FILE)
        held = []
        for before, value, fsync in [(b"old", b"first", step), (b"first", b"second", 3)]:
            with running(directory, program=[*preload.prefix, *OURS]) as server:
                assert server.client.call("GETSET", "state", value) == before
                held.append(hold_save(server, preload, fsync, command))
            found = ask_file(directory / "dump.rdb")
            assert isinstance(found, bytes)
            assert found in (in_file, value)
            seen.add(in_file := found)
        with running(directory) as server:
            assert server("GET state") == b"second"
        assert OLD_FILE in [it.read_bytes() for it in directory.glob("*.original-*")]
        assert not list(directory.glob("*.tmp"))
        if not held[0]:
            break
    assert {b"old", b"first"} <= seen


def test_a_running_save_is_reported_and_blocks_no_write(tmp_path: Path, preload: Preload) -> None:
    with running(tmp_path, program=[*preload.prefix, *OURS]) as server:
        assert hold_save(server, preload, 1, "BGSAVE")
        server("SET state new")
        assert (server.info("bgsave_in_progress"), server.info("saves")) == ("1", "0")
        assert server("BGSAVE CANCEL") == b"Background saving cancelled"
        assert server("BGSAVE") == b"Background saving scheduled"
        preload.save_hangs_at_fsync.value = 0
        server.wait_for("bgsave_in_progress", "0")
        assert server.info("last_bgsave_status") == "ok"
    assert ask_file(tmp_path / "dump.rdb") == b"new"


@pytest.mark.parametrize("flags", [(), SPREAD, ("--save", "")], ids=["one", "spread", "no-wal"])
@pytest.mark.parametrize("fails", [False, True])
def test_the_final_save_holds_every_kind_of_write(
    tmp_path: Path, preload: Preload, flags: tuple[str, ...], fails: bool
) -> None:
    writes = """SET a 2; DEL a; DEL a b c; MSET a 2 b 2 c 2; MSETNX x 1 y 1; COPY a z; FLUSHALL;
        FLUSHDB; MOVE a 1; BLPOP list 0.01; BLPOP none list 0.01; LMOVE list to LEFT LEFT;
        SORT list STORE to; EVAL redis.call('del','a') 0; EVAL redis.call('del',KEYS[2]) 2 b a;
        EXPIRE a 0; FUNCTION FLUSH; PUBLISH channel 1; MULTI, DEL a, DEL b, EXEC"""
    library = "#!lua name=lib\nredis.register_function('f', function() end)"
    reader = "#!lua flags=no-writes\nreturn redis.call('GET', KEYS[1])"
    with (
        running(tmp_path, *flags, program=[*preload.prefix, *OURS]) as server,
        contextlib.ExitStack() as stack,
    ):
        server.client.call_all(
            [("SET", "a", 1), ("RPUSH", "list", 1), ("FUNCTION", "LOAD", library)]
        )
        assert hold_save(server, preload, 1, "SHUTDOWN", "SAVE")
        held = []
        for write in writes.split(";"):
            client = stack.enter_context(contextlib.closing(Client(server.port)))
            commands = [encode(*it.split()) for it in write.split(", ")]
            client.socket.sendall(b"".join(commands))
            held.append((client, len(commands)))
        assert until(PATIENCE, lambda: f"blocked_clients:{len(held)}" in str(server("INFO")))
        server("CLIENT UNPAUSE")
        assert (server("MGET a b"), server("DBSIZE")) == ([b"1", None], b"2")
        assert server.client.call("EVAL", reader, 1, "a") == b"1"
        if fails:
            (tmp_path / "dump.rdb").mkdir()
        preload.save_hangs_at_fsync.value = 0
        for client, count in held:
            with contextlib.nullcontext() if fails else pytest.raises(ConnectionError):
                print([client.reply() for _ in range(count)])
    assert fails or ask_file(tmp_path / "dump.rdb", "MGET a b") == [b"1", None]


@pytest.mark.parametrize("flags", [(), SPREAD], ids=["one", "spread"])
def test_the_final_file_has_every_answered_write_and_none_gets_an_error(
    tmp_path: Path, flags: tuple[str, ...]
) -> None:
    def repeat(port: int, name: int) -> int:
        count, keys = 0, (f"a{name}", f"b{name}")
        commands: list[list[tuple[object, ...]]] = [
            [("LPUSH", "jobs", 1)],
            [("BRPOP", "jobs", "other", 0)],
            [("EVAL", "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2])", 2, *keys)],
            [("MULTI",), *[("INCR", key) for key in keys], ("EXEC",)],
        ]
        with contextlib.suppress(OSError), contextlib.closing(Client(port)) as client:
            while client.call_all(commands[name % 4]):
                count += 1
        return count

    with ThreadPoolExecutor(8) as pool, running(tmp_path, *flags) as server:
        runs = pool.map(repeat, [server.port] * 8, range(8))
        assert until(PATIENCE, lambda: server("STRLEN a7") == b"3")
        server.stop()
        counts = list(runs)
    file = tmp_path / "dump.rdb"
    assert ask_file(file, "LLEN jobs") == b"%d" % (sum(counts[::4]) - sum(counts[1::4]))
    assert ask_file(file, "MGET a2 b3 a6 b7") == [b"%d" % counts[it] for it in (2, 3, 6, 7)]


def test_a_further_sigterm_does_not_end_the_final_save(tmp_path: Path, preload: Preload) -> None:
    with running(tmp_path, program=[*preload.prefix, *OURS]) as server:
        server("SET state new")
        assert hold_save(server, preload, 1, "SHUTDOWN")
        server.process.terminate()
        assert until(PATIENCE, lambda: "already stopping" in server.log.read_text())
        preload.save_hangs_at_fsync.value = 0
        assert server.process.wait(PATIENCE) == 0
    assert ask_file(tmp_path / "dump.rdb") == b"new"


def test_a_sigterm_after_a_sigint_is_no_second_sigint(tmp_path: Path, preload: Preload) -> None:
    with running(tmp_path, program=[*preload.prefix, *OURS]) as server:

        def is_sigterm_handled() -> bool:
            # Signals in quick succession count as one.
            server.process.terminate()
            return "stopping" in server.log.read_text()

        server("SET state new")
        preload.save_hangs_at_fsync.value = 1
        server.process.send_signal(signal.SIGINT)
        assert until(PATIENCE, lambda: preload.save_hangs_at_fsync.calls == 1)
        assert until(PATIENCE, is_sigterm_handled)
        assert "already stopping" in server.log.read_text()
        preload.save_hangs_at_fsync.value = 0
        assert server.process.wait(PATIENCE) == 0
    assert ask_file(tmp_path / "dump.rdb") == b"new"


def test_a_save_succeeds_although_clients_write_faster(tmp_path: Path) -> None:
    with running(tmp_path, "--save", "", "--io-threads", "2") as server:
        load = f"redis-benchmark -p {server.port} -t set -d 200000 -r 20 -c 30 -P 4 -l"
        with subprocess.Popen(load.split(), stdout=subprocess.DEVNULL) as writers:
            try:
                assert until(PATIENCE, lambda: server("DBSIZE") == b"20")
                assert (server("SAVE"), server("SET state new")) == (b"OK", b"OK")
            finally:
                writers.kill()
    assert ask_file(tmp_path / "dump.rdb", "DBSIZE") == b"20"


def test_an_endless_script_does_not_prevent_the_final_save(tmp_path: Path) -> None:
    with running(tmp_path, "--busy-reply-threshold", "10") as server:
        server("SET state new")
        server.client.socket.sendall(encode("EVAL", "while true do end", 1, "state"))
        with contextlib.closing(Client(server.port)) as other, pytest.raises(Refused, match="BUSY"):
            until(PATIENCE, lambda: not other.call("GET", "state"))
        server.stop()
    assert ask_file(tmp_path / "dump.rdb") == b"new"


def test_a_save_leaves_the_space_of_the_wal_and_its_failure_stops_nothing(small_disk: Path) -> None:
    (small_disk / "dump.rdb").write_bytes(OLD_FILE)
    with running(small_disk) as server:
        for key in range(40):
            server.client.call("SET", key, os.urandom(100_000))
        (small_disk / "other").write_bytes(bytes(35 << 20))
        server.client.call("CONFIG", "SET", "save", "1 1")
        server.wait_for("last_bgsave_status", "err")
        before = server("LASTSAVE")
        for line in ("SAVE", "SHUTDOWN SAVE"):
            with pytest.raises(Refused, match="log needs"):
                server(line)
            assert (server("SET state new"), server("LASTSAVE")) == (b"OK", before)
        server.stop()
        assert "cannot save" in server.log.read_text()
    assert (small_disk / "dump.rdb").read_bytes() == OLD_FILE
    (small_disk / "other").unlink()
    with running(small_disk) as server:
        server("SAVE")
    assert ask_file(small_disk / "dump.rdb") == b"new"


@pytest.mark.parametrize("points", ["", "900 1"])
def test_a_disk_without_a_free_byte_keeps_the_old_file(small_disk: Path, points: str) -> None:
    (small_disk / "dump.rdb").write_bytes(OLD_FILE)
    with running(small_disk, "--save", points) as server:
        server("SET state new")
        with pytest.raises(OSError, match="No space"):
            (small_disk / "other").write_bytes(bytes(64 << 20))
        with pytest.raises(Refused, match="space"):
            server("SAVE")
        assert (small_disk / "dump.rdb").read_bytes() == OLD_FILE
        (small_disk / "other").unlink()
        server.stop("SHUTDOWN SAVE")
    assert ask_file(small_disk / "dump.rdb") == b"new"
