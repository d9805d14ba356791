"""What `appendonly` and `appendfsync` of `piccolo redis-server` promise about answered writes."""

import contextlib
import subprocess

import pytest

from tests.harness.resp import Refused, encode
from tests.harness.standalone import standalone
from tests.harness.waiting import PATIENCE, until
from tests.suites.power_cuts.disks import mounted

APPEND = ["--appendonly", "yes"]
LAYOUTS = {
    "one shard": [],
    "two shards": ["--io-threads", "2", "--piccolo-single-slot-databases", "none"],
}


def restart(server):
    server.kill()
    server.start()
    server.await_ready()
    return server.connect()


def accepts_writes(client):
    with contextlib.suppress(Refused):
        return client.call("SET", "probe", 1)


@pytest.fixture
def disk(tmp_path):
    with mounted(tmp_path / "disk") as disk:
        yield disk


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_kill_loses_no_answered_write(layout):
    script = "redis.call('SET', KEYS[1], 3) redis.call('SET', KEYS[2], 3)"
    large = b"x" * (8 << 20)
    cases = [
        ([("SET", "a", 1), ("SET", "b", 1)], b"1"),
        ([("MULTI",), ("INCR", "a"), ("INCR", "b"), ("EXEC",)], b"2"),
        ([("EVAL", script, 2, "a", "b")], b"3"),
        ([("MSET", "a", large, "b", large)], large),
        ([("FLUSHALL",)], None),
    ]
    with standalone(*APPEND, *LAYOUTS[layout]) as server:
        for commands, value in cases:
            server.connect().call_all(commands)
            assert restart(server).call("MGET", "a", "b") == [value, value]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_kill_keeps_the_move_of_a_blocked_client(layout):
    with standalone(*APPEND, *LAYOUTS[layout]) as server:
        worker, producer = server.connect(), server.connect()
        worker.socket.sendall(encode("BLMOVE", "a", "b", "LEFT", "LEFT", 0))
        assert until(PATIENCE, lambda: "blocked_clients:1" in str(producer.call("INFO", "clients")))
        producer.socket.sendall(encode("RPUSH", "a", "job"))
        assert worker.reply() == b"job"
        assert restart(server).call_all([("LLEN", "a"), ("LLEN", "b")]) == [b"0", b"1"]


def test_a_kill_loses_no_write_that_begins_a_segment():
    with standalone(*APPEND) as server:
        writes = [("SET", "large", b"x" * (16 << 20))] * 4
        server.connect().call_all([*writes, ("SET", "k", 1)])
        assert restart(server).call("GET", "k") == b"1"


@pytest.mark.parametrize("layout", LAYOUTS)
def test_config_set_appendonly_covers_earlier_and_later_writes(layout):
    turn_on, count = ("CONFIG", "SET", "appendonly", "yes"), ("INCR", "n")
    with standalone("--save", "3600 1", *LAYOUTS[layout]) as server:
        for total, commands in ((b"1", [count, turn_on]), (b"2", [turn_on, count])):
            server.connect().call_all(commands)
            assert restart(server).call("GET", "n") == total


@pytest.mark.parametrize("layout", LAYOUTS)
def test_config_set_appendfsync_decides_what_a_power_cut_keeps(disk, layout):
    with standalone(*APPEND, "--dir", disk.path, *LAYOUTS[layout]) as server:
        for policies in (["no", "always"], ["always", "no"]):
            client = server.connect()
            for policy in policies:
                client.call_all([("INCR", "n"), ("CONFIG", "SET", "appendfsync", policy)])
                assert client.call("CONFIG", "GET", "appendfsync")[1] == policy.encode()
            # The change of the policy starts an fsync, which must not include the next write.
            client.call("SAVE")
            client.call("SET", "k", policies[-1])
            disk.cut_power()
            server.kill()
            disk.restore_power()
            assert restart(server).call("GET", "k") == b"always"


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_disk_that_fills_up_at_once_keeps_every_answered_write(disk, layout):
    flags = [*APPEND, "--appendfsync", "no", "--dir", disk.path, *LAYOUTS[layout]]
    with standalone(*flags) as server:
        client, reader = server.connect(), server.connect()
        client.call_all([("SET", "a", 1), ("SET", "b", 1)])
        disk.fill()
        with pytest.raises((ConnectionError, Refused)):
            client.call("SETRANGE", "large", 0, b"x" * (2 << 20))
        assert reader.call("GET", "a") == b"1"
        server.kill()
        disk.free()
        assert restart(server).call("MGET", "a", "b") == [b"1", b"1"]


def test_a_stalled_disk_gets_no_write_answered(disk):
    with standalone(*APPEND, "--dir", disk.path) as server:
        client = server.connect()
        client.call("SET", "k", 1)
        subprocess.run(["fsfreeze", "--freeze", disk.path], check=True)
        try:
            client.socket.settimeout(1)
            with pytest.raises((TimeoutError, ConnectionError)):
                client.call("SET", "k", 2)
        finally:
            subprocess.run(["fsfreeze", "--unfreeze", disk.path], check=True)
        assert until(PATIENCE, lambda: accepts_writes(server.connect()))
        assert restart(server).call("GET", "probe") == b"1"
