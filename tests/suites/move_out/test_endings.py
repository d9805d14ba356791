"""Refusals before the first write, moves that must fail, and what a target keeps."""

import contextlib
import signal
import threading
import time

import pytest

from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import info, send
from tests.suites.follow.program import command, run
from tests.suites.move_out.comparison import contents, differences
from tests.suites.move_out.program import (
    IN_SYNC,
    NODE_FLAGS,
    VALKEY,
    following,
    moving,
    refuses_writes,
    set_read_only,
)
from tests.suites.move_out.relay import relay
from tests.suites.rest.gateway import Gateway

FLAGS = [*NODE_FLAGS, "--shards=1"]
LOGIN = "mover:secret@"
TYPE_HEADERS = {"Content-Type": "text/html", "Content-Encoding": "br"}
LIBRARY = "#!lua name=numbers\nredis.register_function('one', function() return 1 end)"
# About how long a request to the source waits if its node fails.
FAILOVER_SECONDS = 1


@pytest.fixture
def source():
    with cluster(PICCOLO, 1, FLAGS) as [node]:
        send(node, "SET a 1;RPUSH list a b")
        yield node


@pytest.fixture
def valkey():
    with redis_server("--databases", "18", program=VALKEY) as server:
        yield server


@pytest.fixture
def piccolo():
    with cluster(PICCOLO, 1, [*FLAGS, "--single-slot-databases=0"]) as [node]:
        yield node


def restrict(server, rule):
    send(server, f"ACL SETUSER mover on >secret ~* &* +@all {rule}")


def assert_refused(source, target, pattern, **logins):
    before = contents(target), info(target, "rdb_changes_since_last_save")
    with moving(source, target, **logins) as move:
        move.exits(2)
        assert move.has_printed(pattern)
    assert (contents(target), info(target, "rdb_changes_since_last_save")) == before


def cut_over(source, move, code):
    set_read_only(source)
    move.exits(code)


def put_typed(node, key, headers=TYPE_HEADERS):
    with Gateway(node) as rest:
        rest.put(key, "text", **headers)


def type_headers(node, key):
    with Gateway(node) as rest:
        headers = rest.get(key).headers
    return {name: headers[name] for name in TYPE_HEADERS}


@pytest.mark.parametrize("database", [0, 5])
def test_a_target_with_keys_is_refused(source, valkey, database):
    send(valkey, f"SELECT {database};SET a old")
    assert_refused(source, valkey, "(?i)keys|empty")


@pytest.mark.parametrize("name", ["piccolo.backup", "scan"])
def test_a_source_user_without_a_permission_is_refused(source, valkey, name):
    restrict(source, f"-{name}")
    assert_refused(source, valkey, f"(?i){name}|@read", source_login=LOGIN)


@pytest.mark.parametrize("rule", ["-@write", "-scan", "resetkeys ~other:*"])
def test_a_target_user_without_a_permission_is_refused(source, valkey, rule):
    restrict(valkey, rule)
    assert_refused(source, valkey, "(?i)permi|allow", target_login=LOGIN)


def test_the_source_is_refused_as_its_own_target(source):
    # With keys, the other refusal would hide this one.
    send(source, "FLUSHALL")
    with moving(source, source) as move:
        move.exits(2)
    assert not contents(source)


def test_a_second_move_is_refused_and_the_first_continues(source, valkey):
    send(source, "FLUSHALL")
    with moving(source, valkey) as first:
        first.awaits()
        assert_refused(source, valkey, "in use by another")
        send(source, "SET a 1")
        cut_over(source, first, 0)
    assert send(valkey, "GET a") == b"1"


@pytest.mark.parametrize("is_written_late", [False, True])
@pytest.mark.parametrize("kind", ["document", "database", "content type"])
def test_a_key_that_the_target_cannot_hold_is_named_before_the_cut_over(
    source, valkey, kind, is_written_late
):
    write = {
        "document": lambda: send(source, "JSON.SET unfit-key $ [1]"),
        "database": lambda: send(source, "SELECT 20;SET unfit-key 1"),
        "content type": lambda: put_typed(source, "unfit-key"),
    }[kind]
    if not is_written_late:
        write()
    with moving(source, valkey) as move:
        if is_written_late:
            move.awaits()
            write()
        move.awaits("unfit-key")
        cut_over(source, move, 1)


def test_content_types_can_be_dropped(source, valkey):
    put_typed(source, "early")
    with moving(source, valkey, "--drop=content-types") as move:
        move.awaits()
        put_typed(source, "late")
        cut_over(source, move, 0)
    assert send(valkey, "MGET early late") == [b"text", b"text"]


def test_a_piccolo_keeps_content_types(source, piccolo):
    put_typed(source, "early")
    put_typed(source, "untyped")
    with moving(source, piccolo) as move:
        move.awaits()
        put_typed(source, "late")
        send(source, "EXPIRE late 9000;SET untyped text")
        cut_over(source, move, 0)
    assert [type_headers(piccolo, key) for key in ("early", "late")] == 2 * [TYPE_HEADERS]
    assert type_headers(piccolo, "untyped")["Content-Type"] == "application/octet-stream"
    assert not differences(source, piccolo)


def test_a_plain_import_keeps_content_types(source, piccolo):
    put_typed(source, "page")
    run(command(source, piccolo), 0, "imported 3 keys")
    assert type_headers(piccolo, "page") == TYPE_HEADERS


def test_both_comparisons_notice_another_content_type(source, piccolo):
    put_typed(source, "page")
    run(command(source, piccolo), 0, "imported 3 keys")
    run(command(source, piccolo, "--verify"), 0, "0 differences")
    put_typed(piccolo, "page", TYPE_HEADERS | {"Content-Type": "text/plain"})
    run(command(source, piccolo, "--verify"), 1, "page")
    assert len(differences(source, piccolo)) == 1


@pytest.mark.parametrize("write", ["SET stray 1", "SET a 2", "DEL list", "SELECT 3;SET a 1"])
@pytest.mark.parametrize("kind", ["valkey", "piccolo"])
def test_a_stray_write_fails_the_move(source, request, kind, write):
    target = request.getfixturevalue(kind)
    with moving(source, target) as move:
        move.awaits()
        send(target, write)
        cut_over(source, move, 1)


def test_an_eviction_fails_the_move(source, valkey):
    with moving(source, valkey) as move:
        move.awaits()
        send(valkey, "CONFIG SET maxmemory-policy allkeys-random maxmemory 1")
        assert until(PATIENCE, lambda: info(valkey, "evicted_keys") != "0")
        send(valkey, "CONFIG SET maxmemory 0")
        cut_over(source, move, 1)
        assert move.has_printed("evict")


@pytest.mark.parametrize("has_stray_write", [False, True])
def test_a_target_without_tracking_is_compared_at_the_cut_over(source, valkey, has_stray_write):
    restrict(valkey, "-client|tracking")
    with moving(source, valkey, target_login=LOGIN) as move:
        move.awaits()
        send(source, "INCR a;SADD set a")
        if has_stray_write:
            send(valkey, "RPUSH list stray")
        cut_over(source, move, 0)
        assert move.has_printed("copied 1 key again" if has_stray_write else "copied 0 keys again")
    assert not differences(source, valkey)


def test_tracking_starts_although_its_first_subscriber_is_disconnected(source, valkey):
    killed = []

    def before_request(data):
        if b"REDIRECT" in data and not killed:
            killed.append(send(valkey, "CLIENT KILL TYPE pubsub"))

    with (
        relay(valkey.port, before_request) as port,
        following(f"redis://127.0.0.1:{source.port}", f"redis://127.0.0.1:{port}") as move,
    ):
        move.awaits()
        cut_over(source, move, 0)
        assert not move.has_printed("without CLIENT TRACKING")
    assert int(killed[0])


def test_a_restart_of_the_only_source_node_fails_the_move(valkey):
    with cluster(PICCOLO, 1, FLAGS, has_disks=True) as [node]:
        send(node, "SET a 1")
        with moving(node, valkey) as move:
            move.awaits()
            node.kill()
            node.start()
            node.await_ready()
            cut_over(node, move, 1)


def hold_in_the_last_copy(node, valkey, move):
    """`CLIENT UNPAUSE` at the target lets the move continue."""
    move.awaits()
    move.process.send_signal(signal.SIGSTOP)
    send(valkey, "CLIENT PAUSE 60000 WRITE")
    send(node, "SET a 1")
    set_read_only(node)
    assert until(PATIENCE, lambda: send(node, "PICCOLO.BACKUP GET READ-ONLY"))
    move.process.send_signal(signal.SIGCONT)
    assert until(PATIENCE, lambda: int(info(valkey, "blocked_clients")))


@contextlib.contextmanager
def last_checks(source, valkey, before_request, login="", path=""):
    """Yields a move that has made its last copy. `before_request` gets what it asks the source."""
    has_copied = threading.Event()
    with (
        relay(source.port, lambda data: has_copied.is_set() and before_request(data)) as port,
        following(
            f"redis://127.0.0.1:{port}{path}", f"redis://{login}127.0.0.1:{valkey.port}{path}"
        ) as move,
    ):
        hold_in_the_last_copy(source, valkey, move)
        has_copied.set()
        send(valkey, "CLIENT UNPAUSE")
        yield move


@contextlib.contextmanager
def move_held_at(step, source, valkey, login=""):
    """Runs the block while the move's last cut or last query waits, and then ends the move."""
    has_cut, is_held, may_continue = (threading.Event() for _ in range(3))

    def before_request(data):
        # Each cut begins by reading the function libraries.
        if b"FUNCTION" in data:
            has_cut.set()
        if has_cut.is_set() and (step == "cut" or b"READ-ONLY" in data) and not is_held.is_set():
            is_held.set()
            may_continue.wait(PATIENCE)

    with last_checks(source, valkey, before_request, login) as move:
        assert is_held.wait(PATIENCE)
        yield
        time.sleep(FAILOVER_SECONDS)
        may_continue.set()
        until(PATIENCE, lambda: move.has_exited() or not differences(source, valkey))
        cut_over(source, move, 0)


@pytest.mark.parametrize("step", ["cut", "query"])
def test_a_cancellation_during_the_last_checks_loses_no_write(source, valkey, step):
    with move_held_at(step, source, valkey):
        set_read_only(source, "no")
        assert until(PATIENCE, lambda: not refuses_writes(source))
    assert not differences(source, valkey)


@pytest.mark.parametrize("step", ["cut", "query"])
@pytest.mark.parametrize("rule", ["+client|tracking", "-client|tracking"])
@pytest.mark.parametrize("change", ["FLUSHALL", "SWAPDB 0 1", "FUNCTION FLUSH"])
def test_a_loss_at_the_target_during_the_last_checks_is_repaired(
    source, valkey, step, rule, change
):
    restrict(valkey, rule)
    with contextlib.closing(source.connect()) as client:
        client.call("FUNCTION", "LOAD", LIBRARY)
    with move_held_at(step, source, valkey, LOGIN):
        send(valkey, change)
    assert not differences(source, valkey)
    assert send(valkey, "FCALL one 0") == b"1"


def test_a_slow_last_query_does_not_let_the_next_slow_one_count(source, valkey):
    requests = []

    def before_request(data):
        if b"FUNCTION" in data:
            requests.append("cut")
        elif requests and b"READ-ONLY" in data:
            requests.append("query")
            if requests.count("query") == 2:
                send(valkey, "FLUSHALL")
            if requests.count("query") <= 2:
                time.sleep(FAILOVER_SECONDS)

    with last_checks(source, valkey, before_request) as move:
        move.exits(0)
    assert requests.count("query") >= 3
    assert not differences(source, valkey)


def test_a_cut_over_ends_although_the_source_has_become_slow(source, valkey):
    def before_request(data):
        if b"READ-ONLY" in data:
            time.sleep(FAILOVER_SECONDS)

    with last_checks(source, valkey, before_request) as move:
        move.exits(0)
    assert not differences(source, valkey)


def test_a_stray_write_during_a_slow_last_comparison_fails_the_move(source, valkey):
    has_cut, has_compared = threading.Event(), threading.Event()

    def before_request(data):
        if b"FUNCTION" in data and not has_cut.is_set():
            has_cut.set()
            send(valkey, "SELECT 3;SET unrelated 1")
        elif b"unrelated" in data and not has_compared.is_set():
            has_compared.set()
            send(valkey, "DEL list")
            time.sleep(FAILOVER_SECONDS)

    with last_checks(source, valkey, before_request, path="/0") as move:
        move.exits(1)
        assert move.has_printed("`list`")


@contextlib.contextmanager
def move_with_a_change_before_each_check(source, target, change):
    def before_request(data):
        if b"commandstats" in data:
            change()

    source_url = f"redis://127.0.0.1:{source.port}/0"
    with (
        relay(target.port, before_request) as port,
        following(source_url, f"redis://127.0.0.1:{port}/0", "--wait=3") as move,
    ):
        move.awaits(f"{IN_SYNC}|comparing all keys")
        yield move


def test_endless_swaps_of_other_databases_fail_the_cut_over(source, valkey):
    with move_with_a_change_before_each_check(
        source, valkey, lambda: send(valkey, "SWAPDB 2 3")
    ) as move:
        cut_over(source, move, 1)
        assert move.has_printed("(?s)SWAPDB.*keeps starting again")


def test_endless_flushes_at_another_node_fail_the_cut_over(source):
    with (
        cluster(PICCOLO, 3, FLAGS) as [target, other, _],
        move_with_a_change_before_each_check(
            source, target, lambda: send(other, "SELECT 3;SET a 1;FLUSHDB")
        ) as move,
    ):
        cut_over(source, move, 1)
        assert move.has_printed("(?s)FLUSHDB.*keeps starting again")


def test_a_cut_over_ends_once_the_swaps_stop(source, valkey):
    swaps = iter(range(10))

    def swap():
        if info(source, "piccolo_read_only") == "1" and next(swaps, None) is not None:
            send(valkey, "SWAPDB 2 3")

    with move_with_a_change_before_each_check(source, valkey, swap) as move:
        cut_over(source, move, 0)
    assert next(swaps, None) is None
    assert not differences(source, valkey)


def test_a_restart_of_the_source_during_the_last_copy_fails_the_move(valkey):
    with cluster(PICCOLO, 1, FLAGS, has_disks=True) as [node], moving(node, valkey) as move:
        hold_in_the_last_copy(node, valkey, move)
        node.kill()
        node.start()
        node.await_ready()
        assert until(PATIENCE, lambda: send(node, "PICCOLO.BACKUP GET READ-ONLY"))
        send(valkey, "CLIENT UNPAUSE")
        move.exits(1)
        assert move.has_printed("lost")


def test_sigterm_fails_the_move_and_leaves_the_source_writable(source, valkey):
    with moving(source, valkey) as move:
        move.awaits()
        move.process.terminate()
        move.exits(1)
    assert not refuses_writes(source)


def test_a_busy_large_sorted_set_is_not_copied_again(source, valkey):
    count, member_bytes = 20_000, 100
    members = [str(number).zfill(member_bytes) for number in range(count)]
    with contextlib.closing(source.connect()) as client:
        client.call("ZADD", "large", *(word for member in members for word in (0, member)))
    with moving(source, valkey) as move:
        move.awaits()
        before = int(info(valkey, "total_net_input_bytes"))
        for at in range(3):
            send(
                source, f"ZREM large {members[at]};ZINCRBY large 1 {members[-1]};ZADD large 1 {at}"
            )
            assert until(PATIENCE, lambda at=at: send(valkey, f"ZSCORE large {at}"))
        send(source, "ZADD large 2 last")
        cut_over(source, move, 0)
    assert int(info(valkey, "total_net_input_bytes")) - before < count * member_bytes / 2
    assert not differences(source, valkey)
