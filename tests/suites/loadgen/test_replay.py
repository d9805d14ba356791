"""`loadgen replay` of what `redis-cli monitor` has written."""

import collections
import json
import re
import subprocess

import pytest
import redis as redis_py

from tests.harness.nodes import cluster, redis_server
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.loadgen.program import loadgen, url

EVERY_BYTE = bytes(range(256))


def record(server, path, session):
    command = ["redis-cli", "-p", str(server.port), "monitor"]
    with path.open("wb") as file, subprocess.Popen(command, stdout=file) as monitor:
        try:
            assert until(PATIENCE, lambda: path.read_bytes().startswith(b"OK"))
            session()
            server.connect().call("ECHO", "the end")
            assert until(PATIENCE, lambda: path.read_bytes().endswith(b'"the end"\n'))
        finally:
            monitor.kill()


def write(path, *lines):
    """Each line is the seconds, the client and the words."""
    quoted = [(at, client, '" "'.join(words.split())) for at, client, words in lines]
    path.write_text("".join(f'{at:.6f} [0 {client}] "{words}"\n' for at, client, words in quoted))
    return path


def replay(path, server, *flags):
    done = loadgen("replay", path, url(server), "--format=json", *flags)
    return done.returncode, json.loads(done.stdout), done.stderr


def application(port):
    """Transactions, scripts, subscriptions and blocking pops, in two databases."""
    first, second = (redis_py.Redis(port=port, db=db, protocol=2) for db in (0, 3))
    script, listener = first.register_script("return redis.call('INCR', KEYS[1])"), first.pubsub()
    listener.subscribe("a", "b")
    listener.psubscribe("*")
    first.flushall()
    for number in range(300):
        first.pipeline().rpush("log", number).set(EVERY_BYTE, EVERY_BYTE).execute()
        second.rpush("log", -number)
        second.blpop(["log"], 1) if number % 2 else first.publish("a", "message")
        script(["count"])
    listener.unsubscribe()
    listener.ping()


def state(server):
    first, second = (redis_py.Redis(port=server.port, db=db) for db in (0, 3))
    return first.mget(EVERY_BYTE, "count", "kept"), *(
        it.lrange("log", 0, -1) for it in (first, second)
    )


@pytest.mark.parametrize("speed", ["1", "max"])
def test_a_recorded_application_leaves_the_same_data(redis, tmp_path, speed):
    path = tmp_path / "monitor.txt"
    record(redis, path, lambda: application(redis.port))
    redis.connect().call("SET", "kept", "by the skipped flush")
    names = collections.Counter(re.findall(r':\d+\] "(\w+)"', path.read_text().lower()))
    with redis_server() as other, cluster(PICCOLO, 3, ["--shards=2", "--pin=off"]) as nodes:
        for target in (other, nodes[0]):
            target.connect().call("SET", "kept", "by the skipped flush")
            _, report, _ = replay(path, target, f"--speed={speed}")
            assert state(target) == state(redis)
            assert report["replay"]["skipped"] == {"lua": 300, "flush": 1}
            answered = {
                it["operation"]: it["count"] + it["errors"] for it in report["by_operation"]
            }
            assert answered | {"flushall": 1} == names


def test_the_pace_is_a_multiple_of_the_recorded_one(redis, tmp_path):
    path = write(tmp_path / "file", (100, "a", "PING"), (106, "b", "PING"))
    assert 2 <= replay(path, redis, "--speed=3")[1]["seconds"] < 5


def test_a_pop_that_nothing_ends_delays_no_command_for_long(redis, tmp_path):
    pops = [(1, "a", "BLPOP none 0"), (1, "a", "INCR n"), (1, "b", "BLPOP none 0")]
    code, report, _ = replay(write(tmp_path / "file", *pops), redis)
    assert (code, report["replay"]["interrupted"], redis.connect().call("GET", "n")) == (0, 2, b"1")


def test_more_clients_than_connections_keep_their_transactions(redis, tmp_path):
    commands = ("MULTI", "RPUSH list {}", "EXEC")
    lines = [(1, f"c{at}", words.format(at)) for at in range(500) for words in commands]
    code, report, _ = replay(write(tmp_path / "file", *lines), redis, "-c3", "--speed=max")
    assert (code, report["replay"]["clients"], redis.connect().call("LLEN", "list")) == (
        0,
        500,
        b"500",
    )


def test_unknown_scripts_and_a_bad_line_are_named(redis, tmp_path):
    path = write(tmp_path / "file", (1, "a", "PING"), *[(1, "a", f"EVALSHA {'a' * 40} 0")] * 2)
    code, report, _ = replay(path, redis)
    assert (code, report["replay"]["unknown_scripts"]) == (3, {"a" * 40: 2})
    path.write_text(path.read_text() + 'no line of MONITOR\n1.000000 [0 a] "INCR" "n"\n')
    code, _, error = replay(path, redis)
    assert (code, redis.connect().call("GET", "n")) == (1, None) and "file, line 4: " in error


def test_no_write_goes_to_another_database_if_its_own_is_refused(redis, tmp_path):
    path = write(tmp_path / "file", (1, "a", "SELECT 99"), (1, "a", "SET k v"))
    path.write_text(path.read_text().replace("[0 ", "[99 "))
    done = loadgen("replay", path, url(redis))
    assert (done.returncode, redis.connect().call("GET", "k")) == (1, None)
    assert "SELECT 99" in done.stderr


def test_no_part_of_a_transaction_runs_after_its_connection_has_broken(redis, tmp_path):
    first = [(1, "a", "MULTI"), (1, "a", "INCR debit"), (1, "b", "SET begun 1")]
    path = write(tmp_path / "file", *first, (4, "a", "INCR credit"), (4, "a", "EXEC"))
    client, command = redis.connect(), [LOADGEN, "replay", path, url(redis), "--format=json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert until(PATIENCE, lambda: b"multi=1" in client.call("CLIENT", "LIST"))
        client.call("CLIENT", "KILL", "TYPE", "normal")
        assert json.load(process.stdout)["errors"]["lost"] == 2
    assert client.call("GET", "credit") is None


def test_quit_and_reset_end_the_state_of_a_connection(redis, tmp_path):
    commands = ["SUBSCRIBE c", "RESET", "INCR n", "MULTI", "QUIT", "INCR n"]
    code, _, _ = replay(write(tmp_path / "file", *[(1, "a", it) for it in commands]), redis)
    assert (code, redis.connect().call("GET", "n")) == (0, b"2")


def test_neither_a_slow_pipe_nor_a_clock_that_was_set_back_is_latency(redis, tmp_path):
    lines = write(tmp_path / "file", *[(at, "a", "PING") for at in (100, 100, 50, 51)]).read_text()
    first, rest = lines.split("\n", 1)
    script = 'echo "$1"; sleep 2; printf %s "$2"'
    with subprocess.Popen(["sh", "-c", script, "-", first, rest], stdout=subprocess.PIPE) as pipe:
        command = [LOADGEN, "replay", "-", url(redis), "--format=json"]
        report = json.loads(subprocess.check_output(command, stdin=pipe.stdout))
    assert report["operations"] == 4 and report["seconds"] > 2.5
    assert report["latency_us"]["max"] < 900_000
