"""Moves that must succeed: other addresses, one database, few permissions, and large keys."""

import contextlib
import random
import signal

import pytest

from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import info, send
from tests.suites.move_out.comparison import differences
from tests.suites.move_out.program import (
    NODE_FLAGS,
    VALKEY,
    following,
    moving,
    set_read_only,
)

FLAGS = [*NODE_FLAGS, "--shards=1"]
# As the manual gives them.
SOURCE_RULES = "%R~* +@read +info +select +piccolo.backup +function|dump"
TARGET_RULES = "~* &* +@read +@write +@transaction +@pubsub +@connection +info"
# Without a move, leaders gather on a node after 15 s of load there.
GATHER_SECONDS_MAX = 20


@pytest.fixture
def source():
    with cluster(PICCOLO, 1, FLAGS) as [node]:
        yield node


@pytest.fixture
def valkey():
    with redis_server(program=VALKEY) as server:
        yield server


def url(*servers):
    return "redis://" + ",".join(f"127.0.0.1:{server.port}" for server in servers)


def cut_over(source, move):
    set_read_only(source)
    move.exits(0)


def received_bytes(server):
    return int(info(server, "total_net_input_bytes"))


def test_a_move_between_lists_of_nodes_survives_the_loss_of_the_first_of_each():
    with cluster(PICCOLO, 3, FLAGS) as sources, cluster(PICCOLO, 3, FLAGS) as targets:
        send(sources[0], "SET a 1;SELECT 1;SET b 1")
        with following(url(*sources), url(*targets)) as move:
            move.awaits()
            sources[0].kill()
            targets[0].kill()
            with contextlib.closing(sources[1].connect()) as client:
                client.call_patiently("SET", "c", 1)
                client.call_patiently("DEL", "a")
            cut_over(sources[1], move)
        assert not differences(sources[1], targets[1])


def test_a_list_with_another_server_is_refused(source, valkey):
    with cluster(PICCOLO, 1, FLAGS) as [other]:
        for urls in (url(source, other), url(valkey)), (url(source), url(valkey, other)):
            with following(*urls) as move:
                move.exits(2)


def test_one_database_moves_into_another_beside_other_keys(source, valkey):
    send(source, "SET skipped 1;SELECT 2;SET a 1;SET b 1")
    send(valkey, "SET own 1")
    with following(url(source) + "/2", url(valkey) + "/5") as move:
        move.awaits()
        send(valkey, "SET a other")
        send(source, "SET c 1;MOVE c 2;SELECT 2;MOVE b 0")
        cut_over(source, move)
    assert sorted(send(valkey, "SELECT 5;KEYS *")) == [b"a", b"c"]
    assert sorted(send(valkey, "KEYS *")) == [b"a", b"own"]


@pytest.mark.parametrize("kind", ["valkey", "piccolo"])
def test_the_documented_rules_are_enough(source, valkey, kind):
    send(source, "SET a 1 EX 9000;HSET h f v;XADD s * f v;SELECT 1;RPUSH l a")
    with contextlib.closing(source.connect()) as client:
        code = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
        client.call("FUNCTION", "LOAD", code)
    with cluster(PICCOLO, 1, FLAGS) as [node]:
        target = valkey if kind == "valkey" else node
        send(source, f"ACL SETUSER mover on >secret {SOURCE_RULES}")
        send(target, f"ACL SETUSER mover on >secret {TARGET_RULES}")
        login = "mover:secret@"
        with moving(source, target, source_login=login, target_login=login) as move:
            move.awaits()
            cut_over(source, move)
            assert not move.has_printed("warning")
        assert not differences(source, target)


def test_the_first_ctrl_c_only_says_how_to_cut_over(source, valkey):
    with moving(source, valkey) as move:
        move.awaits()
        move.process.send_signal(signal.SIGINT)
        move.awaits("Ctrl-C again")
        cut_over(source, move)


def test_a_target_that_is_a_replica_for_a_while_is_repaired(source, valkey):
    send(source, "SET a 1")
    with moving(source, valkey) as move, redis_server(program=VALKEY) as master:
        move.awaits()
        send(valkey, f"REPLICAOF 127.0.0.1 {master.port}")
        send(source, "SET b 1")
        move.awaits("READONLY")
        send(valkey, "REPLICAOF NO ONE")
        cut_over(source, move)
    assert not differences(source, valkey)


def test_an_eviction_at_any_node_of_the_target_fails_the_move(source):
    flags = [*FLAGS, "--replicas=1", "--evict=allkeys-lru"]
    with cluster(PICCOLO, 2, flags) as [first, second], moving(source, first) as move:
        move.awaits()
        send(second, "CONFIG SET maxmemory 2mb")
        send(source, ";".join(f"SETRANGE key:{number} 50000 x" for number in range(200)))
        set_read_only(source)
        move.exits(1)
        assert move.has_printed("evicted")
        assert info(first, "evicted_keys") == "0"


@pytest.mark.parametrize("score_count", [1, 7, 100_000])
def test_removed_ranges_of_a_large_sorted_set_cause_no_whole_copy(source, valkey, score_count):
    count, member_bytes, rng = 30_000, 100, random.Random(score_count)

    def entry(number):
        return rng.randrange(score_count) / 3 - 1, str(number).zfill(member_bytes)

    with contextlib.closing(source.connect()) as client:
        client.call("ZADD", "queue", *(word for at in range(count) for word in entry(at)))
        with moving(source, valkey) as move:
            move.awaits()
            before = received_bytes(valkey)
            for step in range(4):
                for _ in range(10):
                    rank = rng.randrange(count // 2)
                    client.call("ZREMRANGEBYRANK", "queue", rank, rank + rng.choice((2, 5, 200)))
                    client.call(rng.choice(("ZPOPMIN", "ZPOPMAX")), "queue", 3)
                    client.call("ZADD", "queue", *entry(rng.randrange(count)))
                client.call("SET", "step", step)
                assert until(PATIENCE, lambda it=step: send(valkey, "GET step") == b"%d" % it)
            cut_over(source, move)
    assert received_bytes(valkey) - before < count * member_bytes / 2
    assert not differences(source, valkey)


def test_leaders_gather_only_after_the_move(valkey):
    with cluster(PICCOLO, 3, FLAGS) as [node, *_], contextlib.closing(node.connect()) as client:

        def gathers_under_load():
            client.call_all([("GET", key) for key in range(100)])
            return "leaders gather on this node" in node.log.read_text()

        with moving(node, valkey) as move:
            move.awaits()
            assert not until(GATHER_SECONDS_MAX, gathers_under_load)
            cut_over(node, move)
        assert until(PATIENCE, gathers_under_load)


def test_a_large_list_that_keeps_changing_is_named_and_copied_at_the_cut_over(source, valkey):
    with contextlib.closing(source.connect()) as client:
        client.call("RPUSH", "log", *(str(at).zfill(1000) for at in range(2000)))
        with moving(source, valkey) as move:
            move.awaits()
            assert until(
                PATIENCE,
                lambda: client.call("RPUSH", "log", "x") and move.has_printed("changing: `log`"),
            )
            cut_over(source, move)
    assert not differences(source, valkey)


def test_a_large_set_that_is_flushed_and_created_again_loses_its_old_members(source, valkey):
    with contextlib.closing(source.connect()) as client:
        client.call("SADD", "set", *(str(at).zfill(100) for at in range(3000)))
    with moving(source, valkey) as move:
        move.awaits()
        send(source, "FLUSHDB;SADD set new")
        cut_over(source, move)
    assert send(valkey, "SMEMBERS set") == [b"new"]
