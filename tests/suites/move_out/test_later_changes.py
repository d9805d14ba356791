"""What was checked at the start of a move, and changes later."""

import contextlib
import signal
import time

import pytest

from tests.harness.nodes import cluster, redis_server
from tests.harness.ports import reserved_ports
from tests.harness.preload import Preload
from tests.harness.project import PICCOLO
from tests.harness.resp import encode
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import info, send
from tests.suites.move_out.comparison import differences
from tests.suites.move_out.program import NODE_FLAGS, VALKEY, following, moving, set_read_only

FLAGS = [*NODE_FLAGS, "--shards=1"]


@pytest.fixture
def source():
    with cluster(PICCOLO, 1, FLAGS) as [node]:
        send(node, "SET a 1")
        yield node


@pytest.fixture
def valkey():
    with redis_server(program=VALKEY) as server:
        yield server


def test_a_step_of_the_targets_clock_fails_the_move(source, tmp_path):
    preload = Preload(tmp_path / "preload.so", clock_of=PICCOLO)
    with cluster(PICCOLO, 1, FLAGS, preload.prefix) as [target], moving(source, target) as move:
        move.awaits()
        preload.clock_ahead_seconds.value = 120
        assert until(PATIENCE, lambda: int(send(target, "TIME")[0]) > time.time() + 100)
        send(source, "SET lock 1 EX 100")
        set_read_only(source)
        move.exits(1)
        assert move.has_printed("clocks")


def test_a_new_key_outside_the_implied_database_fails_the_move(source, valkey):
    source_url, target_url = (f"redis://127.0.0.1:{it.port}" for it in (source, valkey))
    with following(source_url, f"{target_url}/5") as move:
        move.awaits()
        send(source, "SELECT 1;SET b 1")
        set_read_only(source)
        move.exits(1)
        assert move.has_printed("outside database 0")


def test_a_target_that_has_become_a_replica_fails_the_move(source, valkey):
    with reserved_ports(1) as [port], moving(source, valkey, "--wait=1") as move:
        move.awaits()
        send(valkey, f"REPLICAOF 127.0.0.1 {port}")
        set_read_only(source)
        move.exits(1)
        assert move.has_printed("READONLY")


def test_a_reset_of_the_targets_statistics_is_no_eviction(source, valkey):
    send(valkey, "SET old 1;CONFIG SET maxmemory-policy allkeys-random maxmemory 1")
    assert until(PATIENCE, lambda: info(valkey, "evicted_keys") != "0")
    send(valkey, "CONFIG SET maxmemory 0")
    with moving(source, valkey) as move:
        move.awaits()
        send(valkey, "CONFIG RESETSTAT")
        set_read_only(source)
        move.exits(0)
    assert not differences(source, valkey)


def test_a_reset_of_the_targets_statistics_hides_no_swap(source, valkey):
    with moving(source, valkey) as move:
        move.awaits()
        send(valkey, "MULTI;SWAPDB 0 1;CONFIG RESETSTAT;EXEC")
        set_read_only(source)
        move.exits(0)
    assert not differences(source, valkey)


def test_a_move_from_a_cache_outlasts_the_crash_of_a_node(valkey):
    with cluster(PICCOLO, 3, [*FLAGS, "--cache"]) as [first, _, last]:
        send(first, ";".join(f"SET key:{number} old" for number in range(300)))
        with moving(first, valkey) as move:
            move.awaits()
            last.kill()
            with contextlib.closing(first.connect()) as client:
                for number in range(100):
                    client.call_patiently("SET", f"key:{number}", "new")
            set_read_only(first)
            move.exits(0)
        assert 100 <= int(send(valkey, "DBSIZE")) < 300
        assert not differences(first, valkey)


@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_cut_over_waits_for_a_silent_node_that_has_popped(valkey, is_resumed):
    with cluster(PICCOLO, 3, FLAGS) as [first, _, last], contextlib.ExitStack() as stack:
        # The worker does not read, and its socket cannot buffer the whole job.
        worker, job = stack.enter_context(contextlib.closing(last.connect())), b"j" * (24 << 20)
        with moving(first, valkey, f"--wait={PATIENCE if is_resumed else 10:.0f}") as move:
            move.awaits()
            worker.call("RPUSH", "queue", job)
            worker.socket.sendall(encode("BLPOP", "queue", 0))
            assert until(PATIENCE, lambda: send(first, "LLEN queue") == b"0")
            last.process.send_signal(signal.SIGSTOP)
            set_read_only(first)
            move.awaits("the cut-over waits .*`piccolo remove n2`")
            if is_resumed:
                last.process.send_signal(signal.SIGCONT)
            move.exits(0 if is_resumed else 1)
        assert send(valkey, "LLEN queue") == (b"1" if is_resumed else b"0")
