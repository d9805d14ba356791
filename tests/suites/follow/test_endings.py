"""Signals, refusals and late writers: no unsafe cut-over succeeds, and TTLs are restored."""

import contextlib
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.nodes import cluster, redis_cluster
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import assert_equal, info, now_millis, send
from tests.suites.follow.program import catch_up, command, run, slow

EXPIRING = "SET a 1 EX 900; HSETEX h EX 900 FIELDS 1 f 1"


def test_what_cannot_be_followed_is_refused_before_any_write(source, target):
    words = command(source, target, "--follow")
    run([*words, "--partial"], 2, "--partial is only for")
    run(command(source, target, "--restore-ttls", "--partial"), 2, "--partial is only for")
    run([*words[:2], "dump.rdb", *words[3:]], 2, "need a redis:// source")
    run(["env", f"TMPDIR={source.folder}/none", *words], 1, "cannot buffer")
    send(source, "SET a 1; ARSET array 0 a")
    run(words, 1, "cannot follow a key of type array")
    send(source, "ACL SETUSER default -psync")
    run(words, 1, "allow +psync")
    assert send(target, "SET own 1; DBSIZE") == b"1"
    run(words, 2, "needs empty databases")


@pytest.mark.parametrize("ending", ["term", "kill", "interrupt", "command", "outage", "emptied"])
def test_ttls_are_restored_however_it_ends(source, target, follow, ending):
    send(source, EXPIRING)
    reads = ["PEXPIRETIME a", "HPEXPIRETIME h FIELDS 1 f"]
    expected = [send(source, read) for read in reads]
    follower = follow(command(source, target, f"--wait={0 if ending == 'outage' else PATIENCE}"))
    match ending:
        case "term":
            follower.process.send_signal(signal.SIGHUP)
            follower.stop()
            follower.exits(1, "interrupted")
        case "kill":
            follower.kill()
            run(command(source, target, "--restore-ttls"), 0, "original TTLs")
        case "interrupt":
            source.kill()
            follower.interrupt()
            follower.awaits("cutting over")
            follower.interrupt()
            follower.exits(1, "interrupted")
        case "command":
            send(source, "ARSET array 0 a")
            follower.exits(1, "`ARSET array`: the target lacks that command")
        case "outage":
            source.kill()
            follower.exits(1, "timed out waiting for the source")
        case "emptied":
            restart(source, keeps_file=False)
            follower.exits(1, "may have lost keys")
    assert [send(target, read) for read in reads] == expected


@pytest.mark.parametrize("line", [*EXPIRING.split(";"), "SELECT 20; SADD s a; EXPIRE s 900"])
def test_deferred_ttls_are_copied_only_on_request(source, target, follow, tmp_path, line):
    send(source, line)
    follower = follow(command(source, target))
    address = f"--from=127.0.0.1:{target.port}"
    export = [PICCOLO, "export", tmp_path / "rdb", address, "--format=redis-8.8", "--databases=32"]
    for words in ([PICCOLO, "backup", tmp_path / "backup", address], export):
        run(words, 1, "--restore-ttls")
        assert not words[2].exists()
        run([*words, "--allow-deferred-ttls"], 0, "1 key")
    run([PICCOLO, "restore", tmp_path / "backup", "--check"], 0, "--restore-ttls")
    follower.kill()
    # Redis accepts no such time for a field.
    if "FIELDS" not in line:
        assert "--restore-ttls" in run(command(target, source, "--replace"), 0, "1 key")
    run(command(source, target, "--restore-ttls"), 0, "original TTLs")
    run(export, 0, "1 key")


@pytest.mark.parametrize("line", EXPIRING.split(";"))
def test_a_node_warns_of_deferred_ttls_in_its_data_directory(source, stack, follow, line):
    [node] = stack.enter_context(cluster(PICCOLO, 1, ["--shards=1"], has_disks=True))

    def warns_after_restart():
        node.stop()
        node.log.unlink()
        node.start()
        node.await_ready()
        return "--restore-ttls" in node.log.read_text()

    send(source, f"{line}; SET never 1 EX 900")
    follower = follow(command(source, node))
    send(source, "EXPIREAT never 253402300799")
    catch_up(source, node)
    follower.kill()
    assert warns_after_restart()
    run([PICCOLO, "import", "--restore-ttls", f"--to=127.0.0.1:{node.port}"], 0, "original TTLs")
    assert not warns_after_restart()


def test_a_database_that_is_followed_into_is_locked(source, target, follow):
    send(source, "SET a 1")
    follow(command(source, target, to_database=3))
    others = [command(source, target, *flags) for flags in (["--follow"], ["--restore-ttls"], [])]
    with ThreadPoolExecutor() as pool:
        outputs = pool.map(lambda words: run(words, 2, "in use by another"), others)
    assert "flush" not in "".join(outputs)
    run(command(source, target, "--restore-ttls", to_database=4), 0, "database 4 have their")


def test_both_runs_fail_if_one_took_the_lock_that_the_other_had_lost(source, target, follow):
    first = follow(command(source, target))
    with first.paused():
        send(target, "CLIENT KILL TYPE pubsub")
        second = follow(command(source, target))
    with second.paused():
        first.interrupt()
        first.exits(1, "in use by another")
    second.interrupt()
    second.exits(1, "in use by another")


def test_a_target_that_cannot_be_locked_causes_a_warning(source, target):
    send(target, "ACL SETUSER default -subscribe -pubsub")
    try:
        run(command(source, target, "--restore-ttls"), 0, "the target is not locked")
        run(command(source, target), 0, "cannot tell whether")
    finally:
        send(target, "ACL SETUSER default +subscribe +pubsub")


def restart(source, keeps_file):
    source.kill()
    if not keeps_file:
        (source.folder / "dump.rdb").unlink(missing_ok=True)
    source.start()
    source.await_ready()


@pytest.mark.parametrize("has_old_file", [False, True])
def test_the_copy_is_kept_if_a_restarted_source_has_some_keys(source, target, follow, has_old_file):
    send(source, "SET old 1")
    follower = follow(command(source, target))
    send(source, "SET acknowledged 1")
    catch_up(source, target)
    with follower.paused():
        restart(source, keeps_file=has_old_file)
        assert send(source, "SET session 1; EXISTS old") == b"%d" % has_old_file
    follower.exits(1, "may have lost keys")
    assert send(target, "EXISTS old acknowledged") == b"2"


@pytest.mark.parametrize("is_starting_over", [False, True])
def test_the_copy_is_kept_if_the_source_takes_the_keys_of_another_server(
    source, start_source, target, follow, is_starting_over
):
    other = start_source("redis8", "--repl-diskless-sync no")
    send(source, "SET a 1")
    send(other, "SET b 1")
    follower = follow(command(source, target))
    with follower.paused():
        if is_starting_over:
            send(source, "SWAPDB 1 2")
        send(source, f"REPLICAOF 127.0.0.1 {other.port}")
        assert until(PATIENCE, lambda: info(source, "master_link_status") == "up")
        send(source, "REPLICAOF NO ONE")
    follower.interrupt()
    follower.exits(1, "may have lost keys")
    assert send(target, "MGET a b") == [b"1", None]


def test_a_source_that_restarts_with_all_writes_is_followed(source, target, follow):
    send(source, "CONFIG SET repl-ping-replica-period 900")
    follower = follow(command(source, target))
    catch_up(source, target)
    send(source, "SAVE")
    restart(source, keeps_file=True)
    follower.awaits("with a partial resync")
    send(source, "SET a 1; SWAPDB 0 1")
    assert until(PATIENCE, lambda: send(target, "SELECT 1; GET a") == b"1")


def test_the_copy_is_kept_if_the_source_is_emptied_during_its_import(source, target, follow):
    send(source, "SET a 1; SELECT 1; DEBUG POPULATE 20000")
    follower = follow(command(source, target), awaited="requesting")
    with contextlib.closing(target.connect()) as client:
        # Without a delay between the polls, to pause the import before it ends.
        assert until(PATIENCE, lambda: any(client.call("GET", "a") for _ in range(10_000)))
        client.call("CLIENT", "PAUSE", 100_000, "WRITE")
    restart(source, keeps_file=False)
    send(target, "CLIENT UNPAUSE")
    follower.awaits("may have lost keys")
    assert send(target, "SELECT 1; DBSIZE") == b"20000"


def test_the_copy_is_kept_if_the_source_is_emptied_while_starting_over(source, target, follow):
    send(source, "SET a 1")
    follower = follow(command(source, target))
    send(source, "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 900; SWAPDB 1 2")
    follower.awaits("requesting", 2)
    restart(source, keeps_file=False)
    follower.awaits("may have lost keys")
    assert send(target, "GET a") == b"1"


@slow
def test_the_copy_is_kept_if_one_of_several_masters_is_emptied(target, follow):
    with redis_cluster(3, 0) as masters:
        source = masters[0]
        send(source, "SET b 1")
        follower = follow(command(source, target))
        send(source, "CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 900")
        with contextlib.closing(source.connect()) as client:
            # The sign of a slot migration, after which the command starts over.
            client.call("RESTORE-ASKING", "{b}2", 0, client.call("DUMP", "b"))
        follower.awaits("requesting", 6)
        restart(source, keeps_file=False)
        follower.awaits("may have lost keys")
    assert send(target, "GET b") == b"1"


@slow
def test_a_full_disk_is_reported(source, target):
    send(source, "DEBUG POPULATE 50000")
    mount = f'mount -t tmpfs -o size=64k none {source.folder} && TMPDIR={source.folder} exec "$@"'
    inside = ["unshare", "--mount", "sh", "-c", mount, "sh"]
    run([*inside, *command(source, target, "--follow")], 1, "No space left on device")


@slow
@pytest.mark.parametrize("name", ["redis8", "valkey"])
def test_the_cut_over_waits_for_deletions_but_not_for_expiry(start_source, target, follow, name):
    source = start_source(name)
    lines = [f"SET e{it} 1 PX {it}00; HSETEX h{it} PX {it}00 FIELDS 1 f 1" for it in range(1, 900)]
    send(source, ";".join(["DEBUG POPULATE 1000", *lines]))
    follower, keys = follow(command(source, target, "--verify")), iter(range(1000))
    send(source, "SET a 1")
    follower.interrupt()
    end = now_millis() + 3000
    assert until(PATIENCE, lambda: send(source, f"DEL key:{next(keys)}") and now_millis() > end)
    assert follower.process.poll() is None
    follower.exits(0, "the cut-over is safe")
    assert send(target, "EXISTS e1 h1 e899 h899") == b"2"


@slow
def test_a_write_during_the_cut_over_fails_it(source, target, follow):
    send(source, EXPIRING)
    follower = follow(command(source, target))
    send(target, "CLIENT PAUSE 100000 WRITE")
    follower.interrupt()
    assert until(PATIENCE, lambda: b"cmdstat_scan" in send(source, "INFO commandstats"))
    send(source, "DEL a")
    send(target, "CLIENT UNPAUSE")
    follower.exits(1, "accepted a write during the cut-over")


@slow
def test_a_key_that_the_target_has_lost_fails_the_cut_over(source, target, follow):
    send(source, "MSET a 1 b 2 c 3")
    follower = follow(command(source, target))
    send(target, "DEL a")
    follower.interrupt()
    follower.exits(1, "has 2 keys instead of 3")


@pytest.mark.parametrize(
    ("flags", "code", "text"), [([], 1, "differ"), (["--no-verify"], 0, "values were not compared")]
)
def test_a_client_that_used_the_target_too_early(source, target, follow, flags, code, text):
    send(source, "RPUSH jobs a b")
    follower = follow(command(source, target, *flags))
    send(target, "LPOP jobs")
    follower.interrupt()
    follower.exits(code, text)


def test_a_database_in_the_target_address_hides_no_other_database(source, target, follow):
    words = command(source, target, to_database=16)
    follower = follow(words)
    send(source, "SELECT 1; SET job 1")
    follower.interrupt()
    follower.exits(2, "outside database 0")
    for mode in ("--follow", "--verify"):
        run([*words, mode], 2, "outside database 0")
    run([*words, "--verify", "--database=0"], 0, "0 differences")


def test_the_cut_over_warns_of_a_worker_that_waits_at_the_source(source, target, follow):
    with socket.create_connection(("127.0.0.1", source.port)) as worker:
        worker.sendall(b"BLPOP jobs 0\r\n")
        follower = follow(command(source, target, to_database=16))
        follower.interrupt()
        follower.exits(0, f"{target.port}/16")
    assert "1 blocked client" in follower.log.read_text()


def test_allow_stale_does_not_wait_for_the_writers(source, target, follow):
    follower = follow(command(source, target, "--allow-stale"))
    send(source, EXPIRING)
    follower.interrupt()
    assert until(PATIENCE, lambda: send(source, "SET b 1") and follower.process.poll() is not None)
    follower.exits(0, "may lack later ones")
    send(target, "SET b 1")
    assert assert_equal([source], target) == 3


def test_allow_stale_leaves_no_transaction_half_applied(source, target, follow):
    follower = follow(command(source, target, "--allow-stale"))
    # Renames across slots are slow at the target, so it lags.
    script = """redis.call('incr', 'begun') redis.call('set', 'a', ('x'):rep(20000))
        for _ = 1, 20 do redis.call('rename', 'a', 'b') redis.call('rename', 'b', 'a') end
        return redis.call('incr', 'ended')"""
    with contextlib.closing(source.connect()) as client:

        def has_exited_after_more_writes():
            client.call_all([("EVAL", script, 0)] * 10)
            return follower.process.poll() is not None

        assert not has_exited_after_more_writes()
        follower.interrupt()
        assert until(PATIENCE, has_exited_after_more_writes)
    follower.exits(0, "may lack later ones")
    assert int(send(target, "GET begun")) == int(send(target, "GET ended"))


@slow
def test_a_slow_target_does_not_overflow_the_buffer_of_the_source(source, target, follow):
    send(source, "SET a 1")
    send(target, "CLIENT PAUSE 100000 WRITE")
    follower = follow(command(source, target), awaited="requesting")
    assert until(PATIENCE, lambda: b"state=online" in send(source, "INFO"))
    with contextlib.closing(source.connect()) as client:
        for number in range(300):
            client.call("SET", "long", b"%03d" % number * 350_000)
    send(target, "CLIENT UNPAUSE")
    catch_up(source, target)
    assert assert_equal([source], target) == 3
    assert "resync" not in follower.log.read_text()
