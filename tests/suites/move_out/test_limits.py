"""What a Redis target can hold, and the advice if it cannot."""

import contextlib

import pytest

from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.suites.follow.keyspace import send
from tests.suites.follow.program import command, run
from tests.suites.move_out.comparison import differences
from tests.suites.move_out.program import NODE_FLAGS, VALKEY, moving, set_read_only

MIB = 1 << 20


@pytest.fixture
def source():
    with cluster(PICCOLO, 1, [*NODE_FLAGS, "--shards=1"]) as [node]:
        yield node


@pytest.fixture
def valkey():
    with redis_server(program=VALKEY) as server:
        yield server


def call(server, *words):
    with contextlib.closing(server.connect()) as client:
        return client.call(*words)


def move_all(source, valkey):
    with moving(source, valkey) as move:
        move.awaits()
        set_read_only(source)
        move.exits(0)


def test_a_stream_of_short_entries_moves_if_its_payload_fits(source, valkey):
    send(valkey, "CONFIG SET proto-max-bulk-len 1mb")
    add = "for n = 1, 20001 do redis.call('XADD', KEYS[1], n, 'user', n, 'type', 'click') end"
    call(source, "EVAL", add, 1, "events")
    send(source, "XGROUP CREATE events g 0;XREADGROUP GROUP g c COUNT 3 STREAMS events >")
    move_all(source, valkey)
    assert not differences(source, valkey)


def test_a_stream_may_be_larger_than_the_longest_value_of_piccolo(source, valkey):
    for number in range(70):
        call(source, "XADD", "events", number + 1, "f", b"v" * MIB)
    move_all(source, valkey)
    assert send(valkey, "XLEN events") == b"70"


def test_a_field_may_be_larger_than_a_transaction_of_piccolo(source, valkey):
    length = 63 * MIB + 1000
    call(source, "HSET", "hash", "f", b"v" * length)
    move_all(source, valkey)
    assert int(send(valkey, "HSTRLEN hash f")) == length


@pytest.mark.parametrize("write", ["SET k", "HSET k f", "RPUSH k", "XADD k * f"])
def test_a_value_that_is_too_long_names_the_setting_of_redis(source, valkey, write):
    send(valkey, "CONFIG SET proto-max-bulk-len 1mb")
    call(source, *write.split(), b"v" * 2 * MIB)
    with moving(source, valkey) as move:
        move.exits(1)
        assert move.has_printed("`k`.*raise the target's proto-max-bulk-len")


def test_a_full_target_gets_advice_that_fits_redis(source, valkey):
    send(source, "SET a 1")
    send(valkey, "CONFIG SET maxmemory 1")
    run(command(source, valkey, "--wait=0"), 1, "(it is full: raise its maxmemory")
