"""Each model of `loadgen verify` passes on a correct server, and fails on a faulty one."""

import pytest

from tests.harness.nodes import Server, cluster, joining, settle
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.loadgen.program import (
    ALL_MODELS,
    MODELS,
    await_commands,
    finish,
    loadgen,
    url,
    verifying,
)

ANOMALIES = ("lost", "stale", "corrupt", "duplicated", "reordered", "unbalanced")
# Repeats the transfer from account 0 this many times.
TRANSFER = """local bank = key:match('(.*):%a+:%d$')
    call('INCRBY', bank .. ':payments:0', {0})
    call('DECRBY', bank .. ':balance:0', {0})
    call('INCRBY', bank .. ':balance:1', {0})"""


def await_models(redis):
    """Waits until each model has written two keys."""
    client, patterns = redis.connect(), ["verify:*:0000000?", *(f"*{m}*" for m in MODELS[1:])]
    assert until(PATIENCE, lambda: all(len(client.call("KEYS", p)) > 1 for p in patterns))
    await_commands(redis, 3000)


@pytest.mark.parametrize(
    ("model", "script", "anomaly"),
    [
        ("counter", "call('DECR', key)", "lost"),
        ("counter", "call('INCR', key)", "duplicated"),
        ("queue", "call('LPOP', key)", "lost"),
        ("queue", "call('RPUSH', key, call('LINDEX', key, 0))", "duplicated"),
        ("queue", "call('RPUSH', key, key .. '=99999999999')", "corrupt"),
        ("queue", "call('RPOPLPUSH', key, key)", "reordered"),
        ("transfer", "call('INCR', (key:gsub('payments', 'balance')))", "unbalanced"),
        ("transfer", TRANSFER.format(-1), "lost"),
        ("transfer", TRANSFER.format(1), "duplicated"),
    ],
)
def test_one_change_by_another_client_is_found(redis, model, script, anomaly):
    with verifying(url(redis), f"--model={model}", "--keys=1", "-c1") as verify:
        await_commands(redis, 500)
        start = "local call, key = redis.call, redis.call('RANDOMKEY') "
        redis.connect().call("EVAL", start + script, 0)
        code, found = finish(verify)
    assert (code, [name for name in ANOMALIES if found[name]]) == (4, [anomaly]), found
    assert found["faults"][0].startswith(f"{anomaly}: verify:")


@pytest.mark.parametrize("model", MODELS[1:])
def test_a_restart_without_data_is_found(redis, model, tmp_path):
    report = tmp_path / "report.html"
    with verifying(url(redis), f"--model={model}", "--keys=16", "-c2", "--report", report) as run:
        await_commands(redis, 3000)
        redis.kill()
        redis.start()
        code, found = finish(run)
    assert code == 4 and found["models"][model]["lost"] > 0, found
    assert "<h2>Failed</h2>" in report.read_text() and found["faults"][0] in report.read_text()


@pytest.mark.parametrize(("fault", "expected"), [("DEL", (0, [])), ("SET", (4, ["stale"]))])
def test_a_cache_may_lose_a_key_but_not_return_its_old_value(
    redis: Server, fault: str, expected: tuple[int, list[str]]
) -> None:
    client = redis.connect()
    with verifying(url(redis), "--model=cache", "--keys=1", "-c2") as verify:
        await_commands(redis, 500)
        key = client.call("RANDOMKEY")
        old = client.call("GET", key)
        await_commands(redis, 500)
        # No further write of loadgen may hide the change.
        client.call("ACL", "SETUSER", "default", "-set")
        client.call(*(("DEL", key) if fault == "DEL" else ("MSET", key, old)))
        code, found = finish(verify)
    assert (code, [name for name in ANOMALIES if found[name]]) == expected, found
    assert fault == "SET" or 0 < found["misses"] < found["reads"]


def test_lost_connections_cause_no_false_alarm_and_no_other_key_is_used(redis):
    client = redis.connect()
    client.call("ACL", "SETUSER", "tester", "on", ">pw", "~verify:*", "+@all", "-@dangerous")
    login = ["--user=tester", "-apw"]
    with verifying(url(redis), *login, ALL_MODELS, "--keys=16", "-c6", "-P4", "-t2") as verify:
        for _ in range(3):
            await_models(redis)
            client.call("CLIENT", "KILL", "USER", "tester")
        code, found = finish(verify)
    assert code == 0 and found["unknown"] > 0, found
    assert tuple(found["models"]) == MODELS
    # Only INFO tells whether a server is no Piccolo node.
    denied = [dict(zip(it[::2], it[1::2], strict=True)) for it in client.call("ACL", "LOG")]
    assert [(it[b"reason"], it[b"object"]) for it in denied] == [(b"command", b"info")]


def test_a_model_that_cannot_write_does_not_pass(redis):
    redis.connect().call("ACL", "SETUSER", "default", "-rpush")
    with verifying(url(redis), "--model=counter,queue", "--keys=4", "-c2") as verify:
        await_commands(redis, 500)
        code, found = finish(verify)
    assert (code, found["models"]["queue"]["acknowledged"], found["faults"]) == (1, 0, [])


def test_a_server_without_multi_gets_no_verdict(redis):
    redis.connect().call("ACL", "SETUSER", "default", "-multi")
    done = loadgen("verify", url(redis), ALL_MODELS, "-c2", "--keys=8", "--duration=1h")
    assert done.returncode == 1 and "transfers need MULTI: NOPERM" in done.stderr


def test_other_protocols_have_only_registers(redis):
    done = loadgen("verify", url(redis).replace("resp", "http"), "--model=queue")
    assert done.returncode == 2 and "--model queue needs the Redis protocol" in done.stderr


def test_strict_unknown_is_refused_for_a_gateway(redis):
    done = loadgen("verify", url(redis).replace("resp", "http"), "--strict-unknown")
    assert done.returncode == 2 and "--strict-unknown needs the replies of nodes" in done.stderr


def test_transactions_that_are_atomic_only_per_slot_are_found():
    def is_found():
        with verifying(*map(url, nodes), "--model=transfer", "--keys=32", "-c16") as verify:
            await_commands(nodes[0], 20_000)
            code, found = finish(verify)
        return code == 4 and found["unbalanced"] > 0

    # A read must fall between the halves of a transfer, which does not happen in every run.
    with cluster(PICCOLO, 2, ["--shards=1", "--replicas=1", "--atomicity=watch"]) as nodes:
        assert until(PATIENCE, is_found)


def test_a_join_and_a_leave_cause_no_false_alarm_on_either_port():
    load = [ALL_MODELS, "--keys=64", "-c2"]
    with (
        cluster(PICCOLO, 1, ["--shards=1", "--replicas=1"]) as [node],
        verifying(url(node), *load) as plain,
        verifying(f"resp+cluster://127.0.0.1:{node.ports['cluster-client']}", *load) as routed,
    ):
        assert until(PATIENCE, lambda: node.connect().call("KEYS", "*{*"))
        with joining(node) as newcomer:
            settle([node, newcomer])
            await_commands(newcomer, 1000)
            newcomer.stop()
        for code, found in map(finish, (plain, routed)):
            assert code == 0, found
    assert found["moved"] > 0 and "one slot" in found["notes"][0]
