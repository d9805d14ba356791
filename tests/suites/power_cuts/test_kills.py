"""Killed processes lose no answered write, and a blocked write delays only what depends on it."""

import contextlib
import select
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.harness.nodes import Node, cluster, joining, settle
from tests.harness.preload import Preload
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Reply, encode
from tests.harness.waiting import PATIENCE, until
from tests.harness.writes import keys_led_by

FLAGS = ["--move-steps-per-second=0", "--move-slots-max=1024", "--leader-placement=spread"]
SCRIPT = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
# With two shards, the first two keys are in different ones.
KEYS = ["a", "b", "c"]
# Each kind of write, and how many times it increments those keys and pops a job.
WRITES: list[tuple[list[tuple[object, ...]], list[int]]] = [
    ([("INCR", "a"), ("INCR", "b"), ("INCR", "c")], [1, 1, 1, 0]),
    ([("MULTI",), ("INCR", "a"), ("INCR", "b"), ("EXEC",)], [1, 1, 0, 0]),
    ([("EVAL", SCRIPT, 2, "b", "c")], [0, 1, 1, 0]),
    ([("BLPOP", "none", "jobs", 0)], [0, 0, 0, 1]),
]
REPEATS = 20
JOBS = 100


def kill_and_restart(nodes: Sequence[Node]) -> None:
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for node in nodes:
            node.process.send_signal(number)
    for node in nodes:
        node.process.wait()
    for node in nodes:
        node.start(nodes[0] if node is not nodes[0] else None)
    settle(nodes)


def has_reply(client: Client) -> bool:
    return bool(select.select([client.socket], [], [], 0)[0])


def number(reply: Reply) -> int:
    assert isinstance(reply, bytes | None)
    return int(reply or 0)


@contextlib.contextmanager
def blocked_writes(preload: Preload) -> Iterator[None]:
    preload.write_hangs.calls, preload.write_hangs.value = 0, 1
    try:
        yield
    finally:
        preload.write_hangs.value = 0


@pytest.mark.parametrize(("count", "shards"), [(1, 1), (1, 2), (2, 1), (3, 2)])
def test_killing_all_nodes_loses_no_answered_write(count: int, shards: int) -> None:
    with cluster(PICCOLO, count, [*FLAGS, f"--shards={shards}"], has_disks=True) as nodes:
        nodes[0].connect().call("RPUSH", "jobs", *range(JOBS))
        expected = [0] * 4
        for commands, effects in WRITES:
            client = nodes[0].connect()
            for _ in range(REPEATS):
                client.call_all(commands)
            kill_and_restart(nodes)
            expected = [total + REPEATS * it for total, it in zip(expected, effects, strict=True)]
            client = nodes[0].connect()
            found = [number(client.call_patiently("GET", key)) for key in KEYS]
            assert [*found, JOBS - number(client.call_patiently("LLEN", "jobs"))] == expected


@pytest.mark.parametrize("shards", [1, 2])
def test_a_blocked_write_delays_only_its_reply_and_its_readers(tmp_path: Path, shards: int) -> None:
    preload = Preload(tmp_path / "preload.so")
    with cluster(PICCOLO, 1, [f"--shards={shards}"], preload.prefix, has_disks=True) as [node]:
        writer, reader, other, another = (node.connect() for _ in range(4))
        for key in KEYS:
            writer.call("MSET", "other", "old", key, "old")
            with blocked_writes(preload):
                writer.socket.sendall(encode("SET", key, "new"))
                assert until(PATIENCE, lambda: preload.write_hangs.calls > 0)
                assert [it.call("GET", "other") for it in (other, another)] == [b"old"] * 2
                reader.socket.sendall(encode("GET", key))
                assert [it.call("GET", "other") for it in (other, another)] == [b"old"] * 2
                assert not has_reply(writer)
                # The blocked write may have been an earlier one, and the read may precede the SET.
                seen = reader.reply() if has_reply(reader) else None
                assert seen != b"new"
            assert writer.reply() == b"OK"
            assert seen or reader.reply()
        kill_and_restart([node])
        assert node.connect().call("MGET", *KEYS) == [b"new"] * len(KEYS)


def test_a_written_key_is_read_while_a_rewrite_waits_for_fsyncs(tmp_path: Path) -> None:
    preload = Preload(tmp_path / "preload.so")
    with cluster(PICCOLO, 1, ["--shards=1"], preload.prefix, has_disks=True) as [node]:
        writer, reader = node.connect(), node.connect()
        writer.call("SET", "k", "old")
        writer.call("SAVE")
        preload.fsync_hangs.value = 1
        try:
            writer.call("BGREWRITEAOF")
            assert until(PATIENCE, lambda: preload.fsync_hangs.calls > 20)
            writer.socket.sendall(encode("SET", "k", "new"))
            assert {reader.call("GET", "k") for _ in range(20)} <= {b"old", b"new"}
        finally:
            preload.fsync_hangs.value = 0
        assert writer.reply() == b"OK"


def test_two_disks_commit_while_the_third_blocks_its_writes(tmp_path: Path) -> None:
    preload = Preload(tmp_path / "preload.so")
    with (
        cluster(PICCOLO, 1, [*FLAGS, "--shards=1"], preload.prefix, has_disks=True) as [slow],
        contextlib.ExitStack() as stack,
    ):
        slow.program = slow.program[len(preload.prefix) :]
        nodes = [slow, *(stack.enter_context(joining(slow, it, has_disk=True)) for it in "bc")]
        settle(nodes)
        keys = [key for node in nodes for key in keys_led_by(node, 30)]
        with blocked_writes(preload):
            for node in nodes:
                client = node.connect()
                for key in keys:
                    client.call_patiently("SET", key, node.name)
            assert preload.write_hangs.calls > 0
            for node in nodes:
                node.kill()
        kill_and_restart(nodes)
        assert slow.connect().call_patiently("MGET", *keys) == [b"c"] * len(keys)
