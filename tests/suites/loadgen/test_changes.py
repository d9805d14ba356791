"""`loadgen run` on a cluster whose members change, and its thresholds."""

import contextlib
import json
import signal
import subprocess
import time

import pytest

from tests.harness.nodes import UNPACED, cluster, joining, redis_cluster, redis_server, settle
from tests.harness.project import LOADGEN, PICCOLO, TARGET
from tests.harness.waiting import PATIENCE, until
from tests.suites.loadgen.program import await_commands, loadgen, url
from tests.suites.rest.gateway import Gateway

FLAGS = ["--shards=1", "--pin=off", UNPACED]


class Run(contextlib.AbstractContextManager):
    """A run of this many seconds, which has begun to measure when the `with` block is entered."""

    def __init__(self, folder, seconds, *words):
        self.series = folder / "series.json"
        flags = [f"--duration={seconds}s", "--keys=10k", "--format=json", "--interval=100ms"]
        command = [LOADGEN, "run", *flags, "--series", self.series, *words]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    def __enter__(self):
        assert until(PATIENCE, lambda: len(self.points()) > 5)
        self.started_at = self.points()[0]["unix_seconds"]
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def points(self):
        with contextlib.suppress(OSError, ValueError):
            return json.loads(self.series.read_text())
        return []

    def now(self):
        return time.time() - self.started_at

    def report(self):
        return json.loads(self.process.communicate(timeout=PATIENCE)[0])


def rows(report):
    return {(event["kind"], event["node"]): event for event in report["events"]}


def change_the_members(folder, protocol):
    """The report, the time of each change, and how long after the crash the last request failed."""
    with cluster(PICCOLO, 4, FLAGS) as nodes, contextlib.ExitStack() as stack:
        targets = [url(node).replace("resp", protocol) for node in nodes[::-1]]
        if protocol == "http":
            targets = [stack.enter_context(Gateway(node)).url for node in nodes[:2]]
        page = TARGET / f"tmp/cases/loadgen-changes-{protocol}.html"
        page.parent.mkdir(parents=True, exist_ok=True)
        run = stack.enter_context(Run(folder, 40, *targets, "--rate=400", "-c8", "--report", page))
        times = {("join", "newcomer"): run.now()}
        settle([*nodes, stack.enter_context(joining(nodes[0]))])
        times["leave", "n2"] = run.now()
        assert nodes[2].admin("/v1/node/leave", "POST")[0] == 202
        nodes[2].process.wait(PATIENCE)
        times["crash", "n3"] = crashed_at = run.now()
        nodes[3].kill()
        report = run.report()
        assert all(f"{kind} of {node}<" in page.read_text() for kind, node in rows(report))
        harmed = [it for it in run.points() if it["errors"] or not it["operations"]]
        return report, times, max([it["start_seconds"] - crashed_at for it in harmed], default=0)


@pytest.mark.parametrize("protocol", ["resp", "http", "capnp"])
def test_a_run_names_a_join_a_leave_and_a_crash_and_goes_on(tmp_path, protocol):
    report, times, outage = change_the_members(tmp_path, protocol)
    assert max(times.values()) < 35, "the machine is too slow for this test"
    events = rows(report)
    delays = {name: round(events[name]["start_seconds"] - at, 2) for name, at in times.items()}
    print(f"\n{protocol}: seconds from each change {delays}; requests harmed for {outage:.1f} s")
    assert set(events) - {("failover", "n3"), ("slot-map", "")} == set(times)
    # A busy machine stretches both.
    assert all(abs(delay) < 3 for delay in delays.values()) and outage < 6
    assert events["crash", "n3"]["latency_us"]["max"] > 200_000


def test_a_redis_cluster_shows_changes_of_its_slot_map(tmp_path):
    with redis_cluster(3, 0) as primaries:
        target = url(primaries[0]).replace("resp", "resp+cluster")
        with Run(tmp_path, 4, target, "--rate=100", "--ratio=get=1") as run:
            owner = primaries[1].connect().call("CLUSTER", "MYID")
            for primary in (primaries[1], primaries[0], primaries[2]):
                primary.connect().call("CLUSTER", "SETSLOT", 0, "NODE", owner)
            assert list(rows(run.report())) == [("slot-map", "")]


def test_clients_spread_over_the_targets_and_leave_one_that_hangs(tmp_path):
    with redis_server() as first, redis_server() as second:
        with Run(tmp_path, 9, url(first), url(second), "-c4", "--ratio=set=1") as run:
            for server in (first, second):
                await_commands(server, 100)
            first.process.send_signal(signal.SIGSTOP)
            errors = run.report()["errors"]
            first.process.send_signal(signal.SIGCONT)
        assert (errors["total"], errors["lost"]) == (2, 2), errors


@pytest.mark.parametrize("pace", ["-P1", "-P3", "--rate=2k"])
def test_a_client_reconnects_after_so_many_requests(redis, pace):
    client = redis.connect()
    client.call("CONFIG", "RESETSTAT")
    done = loadgen("run", url(redis), "-c1", "-n200", "--reconnect-every=10", "--no-events", pace)
    assert done.returncode == 0, done.stderr
    assert b"total_connections_received:20\r" in client.call("INFO", "stats")


def test_thresholds_decide_the_exit_code(redis):
    def run(*thresholds):
        done = loadgen("run", url(redis), "-n1000", "--ratio=get=1,set=1", *thresholds)
        return done.returncode, done.stdout + done.stderr

    assert run("--p99-max=1m", "--errors-max=0", "--throughput-min=1")[0] == 0
    for flag in ("p50-max=1us", "p99.9-max=1us", "latency-max=1us", "throughput-min=900m"):
        code, text = run(f"--{flag}", "--p99-max=1m")
        assert code == 5 and f"MISSED       --{flag.split('=')[0]}" in text, text
    redis.connect().call("CONFIG", "SET", "maxmemory", 1)
    limits = [[], ["--errors-max=10%"], ["--errors-max=100"], ["--errors-max=70%"]]
    assert [run(*limit)[0] for limit in limits] == [3, 5, 5, 0]


def test_only_a_given_seed_repeats_the_keys(redis):
    def run(*flags):
        words = ["run", url(redis), "-c1", "-n500", "--ratio=set=1", "--keys=900m", "--format=json"]
        return json.loads(loadgen(*words, *flags).stdout)["seed"], int(
            redis.connect().call("DBSIZE")
        )

    (seed, first), (_, second) = run(), run()
    assert first > 490 and second > 990
    assert run(f"--seed={seed}") == (seed, second)
