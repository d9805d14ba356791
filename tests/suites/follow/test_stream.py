"""Writes that a plain replay would get wrong."""

import contextlib

import pytest

from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import assert_equal, info, now_millis, send
from tests.suites.follow.program import catch_up, command, run, slow


def load_library(server, name):
    code = f"#!lua name={name}\nredis.register_function('{name}', function() return 1 end)"
    with contextlib.closing(server.connect()) as client:
        client.call("FUNCTION", "LOAD", code)


@pytest.mark.parametrize("resync", ["partial", pytest.param("full", marks=slow)])
def test_a_ttl_that_was_removed_in_time_does_not_expire(source, target, follow, resync):
    follower = follow(command(source, target, "--verify"))
    send(source, "CONFIG SET repl-backlog-size 16384")
    with follower.paused(), contextlib.closing(source.connect()) as client:
        send(source, "CLIENT KILL TYPE replica")
        end = now_millis() + (300 if resync == "partial" else 2000)
        send(source, f"SET kept 5 PXAT {end}; SET gone 5 PXAT {end}")
        send(source, f"HSET h c 1; HSETEX h PXAT {end} FIELDS 2 a 5 b 5")
        client.call("RESTORE", "copy", 900_000, client.call("DUMP", "h"))
        if resync == "full":
            overflow_backlog(source)
            send(target, "CLIENT PAUSE 3000 WRITE")
        else:
            remove_ttls(source)
            assert until(PATIENCE, lambda: now_millis() > end)
    follower.awaits(f"with a {resync} resync")
    if resync == "full":
        remove_ttls(source)
    follower.cut_over()
    assert assert_equal([source], target) >= 3


def remove_ttls(source):
    send(source, "INCR kept; PERSIST kept; INCR gone; HPERSIST h FIELDS 1 a")
    send(source, "HINCRBY copy b 1; HEXPIRE copy 900 GT FIELDS 1 b")


def overflow_backlog(source):
    send(source, ";".join([f"SET filler {'x' * 10_000}"] * 20))


def test_a_full_resync_removes_what_the_source_has_deleted(source, target, follow):
    send(source, "CONFIG SET repl-backlog-size 16384; SET a 1; SET b 1; SELECT 20; SET c 1")
    load_library(source, "old")
    load_library(target, "own")
    follower = follow(command(source, target))
    with follower.paused():
        send(source, "CLIENT KILL TYPE replica; DEL a; FUNCTION FLUSH; SELECT 20; DEL c")
        overflow_backlog(source)
    follower.awaits("with a full resync")
    load_library(source, "new")
    catch_up(source, target)
    assert assert_equal([source], target, (0, 20)) == 3
    names = [b"new", b"own"]
    assert until(PATIENCE, lambda: sorted(it[1] for it in send(target, "FUNCTION LIST")) == names)


def test_databases_and_newer_commands_need_no_resync(source, target, follow):
    follower = follow(command(source, target))
    send(source, "SET gone 1; MULTI; FLUSHALL; INCR a; SELECT 31; INCR a; SELECT 1; INCR b; EXEC")
    send(source, "COPY a a DB 2; MOVE a 3; SELECT 1; FLUSHDB; INCR c; PUBLISH channel text")
    send(source, "XADD x 1 a 1; XADD x 2 a 1; XADD x 3 a 1; XADD x IDMP p i * a 1")
    send(source, "XCFGSET x IDMP-MAXSIZE 5; XADD x IDMPAUTO p MINID ~ 1 LIMIT 5 * a 1")
    send(source, "XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XDELEX x IDS 1 1")
    send(source, "XAUTOCLAIM x g d 0 0; XNACK x g FAIL IDS 1 2; XACKDEL x g IDS 1 3")
    catch_up(source, target)
    assert assert_equal([source], target, range(32)) == 6
    assert info(source, "sync_full") == "1"
    follower.cut_over()
    assert send(target, "XADD x IDMPAUTO p * a 1") == send(source, "XADD x IDMPAUTO p * a 1")
    assert assert_equal([source], target) == 2


@pytest.mark.parametrize("options", ["IDMP p i", "IDMPAUTO p MAXLEN ~ 9"])
def test_a_repeated_idempotent_addition_adds_no_entry(source, target, follow, options):
    follow(command(source, target))
    send(source, ";".join([f"XADD x {options} * a 1"] * 3))
    catch_up(source, target)
    assert send(target, "XRANGE x - +") == send(source, "XRANGE x - +")
    assert info(source, "sync_full") == "1"


def test_streams_that_the_source_replicates_inexactly_are_copied_again(source, target, follow):
    follower = follow(command(source, target))
    send(source, "CONFIG SET stream-node-max-entries 2")
    entries = ";".join(f"XADD @ {number} a 1" for number in range(1, 7))
    group = "XGROUP CREATE @ g 0; XREADGROUP GROUP g c STREAMS @ >; XACK @ g 2 3"
    cases = {
        "pending": "XTRIM @ MINID ~ 2 DELREF",
        "length": "XTRIM @ MINID ~ 4 ACKED; EXPIRE @ 900",
        "first": "XTRIM @ MINID ~ 4 ACKED; XADD @ MAXLEN 5 7 a 1",
        "deliveries": "XREADGROUP GROUP g c STREAMS @ 0; XDEL @ 1",
    }
    for key, lines in cases.items():
        send(source, f"{entries}; {group}; {lines}".replace("@", key))
    for key, count in [("small", 3), ("large", 3000)]:
        entries = ";".join([f"XADD {key} * a 1"] * count)
        send(source, f"{entries}; {group}; XREADGROUP GROUP g c STREAMS @ 0".replace("@", key))
    follower.cut_over()
    assert assert_equal([source], target) == len(cases) + 2
    for key in ("small", "large"):
        assert pending_with_times(target, key) == pending_with_times(source, key)


def pending_with_times(server, key):
    [group] = send(server, f"XINFO STREAM {key} FULL COUNT 0")[-1]
    return group[group.index(b"pending") + 1]


@pytest.mark.parametrize("line", ["SWAPDB 0 1", "MOVE a 20"])
def test_a_command_that_the_target_refuses_causes_a_resync(source, target, follow, line):
    follower = follow(command(source, target))
    send(source, f"INCR a; {line}; INCR a")
    follower.awaits("in sync", 2)
    assert assert_equal([source], target, (0, 1, 20)) == 2


def test_one_database_is_followed_and_others_are_left_alone(source, target, follow):
    send(target, "SET own 1")
    follow(command(source, target, "--database=3", to_database=17))
    send(source, "SELECT 3; SET a 1; FLUSHALL; MSET b 1 c 1; MOVE b 4; COPY c d DB 4")
    send(source, "SET other 1; SELECT 3; COPY c e DB 3")
    assert until(PATIENCE, lambda: sorted(send(target, "SELECT 17; KEYS *")) == [b"c", b"e"])
    assert send(target, "KEYS *") == [b"own"]


def test_wait_does_not_count_the_follower(source, target, follow):
    follow(command(source, target)).awaits("use --acknowledge")
    assert send(source, "SET a 1; WAIT 1 300") == b"0"
    assert ",port=0," in info(source, "slave0")


def test_wait_counts_a_follower_that_acknowledges(source, target, follow):
    follower = follow(command(source, target, "--acknowledge"))
    assert send(source, "INCR a; WAIT 1 0") == b"1"
    with follower.paused():
        assert send(source, "INCR a; WAIT 1 100") == b"0"
        send(source, "CLIENT KILL TYPE replica")
    assert send(source, "INCR a; WAIT 1 0") == b"1"
    assert "use --acknowledge" not in follower.log.read_text()
    follower.cut_over()


def test_psync_is_sent_under_the_given_name(source, target):
    # Redis itself takes a renamed PSYNC for SYNC, so only its refusal can show the name.
    words = command(source, target, "--follow", "--psync-command=other")
    run(words, 1, "unknown command 'other', with args beginning with: '?' '-1'")
