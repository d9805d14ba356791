"""Following under load. `PICCOLO_FOLLOW_KEYS=1000000` selects the full size, and checks the lag."""

import os
import random
import time

import pytest

from tests.harness.nodes import redis_cluster
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import assert_equal, info, send
from tests.suites.follow.program import IS_FULL, command, run, slow
from tests.suites.follow.workload import Workload

KEY_COUNT = int(os.environ.get("PICCOLO_FOLLOW_KEYS", "2000"))
# About a sixth of the commands change nothing.
RATE = int(os.environ.get("PICCOLO_FOLLOW_RATE", 25_000 if IS_FULL else 1000))
MEASURED_SECONDS = 20 if IS_FULL else 0.4
SEED = int(os.environ.get("PICCOLO_FOLLOW_SEED") or random.getrandbits(32))


@pytest.mark.parametrize(
    "name", ["redis7", "redis8", "valkey", pytest.param("cluster", marks=slow)]
)
def test_the_copy_is_equal_after_writes_and_a_lost_link(name, stack, start_source, target, follow):
    print(f"\nPICCOLO_FOLLOW_SEED={SEED} repeats the commands")
    sources = (
        stack.enter_context(redis_cluster(3, 0)) if name == "cluster" else [start_source(name)]
    )
    send(sources[0], "CONFIG SET repl-backlog-size 64mb")
    workload, lags = Workload(sources, KEY_COUNT, SEED), []
    workload.fill()

    def measure_lag():
        goal = workload.sent_count + RATE * MEASURED_SECONDS / 2

        def is_done():
            lags.append(workload.lag_millis(target))
            return workload.sent_count >= goal

        assert until(PATIENCE, is_done)

    start = time.monotonic()
    with workload.running(RATE):
        follower = follow(command(sources[0], target, "--no-verify"))
        synced = time.monotonic()
        measure_lag()
        assert send(sources[0], "CLIENT KILL TYPE replica") == b"1"
        measure_lag()
    stopped = time.monotonic()
    follower.cut_over()
    safe = time.monotonic()
    run(command(sources[0], target, "--verify"), 0, ": 0 differences")
    verified = time.monotonic()
    key_count = assert_equal(sources, target)
    rate = workload.sent_count / (stopped - start)
    print(
        f"{name}: {key_count} keys equal; {rate:.0f} commands/s;"
        f" in sync after {synced - start:.1f} s; lag median {sorted(lags)[len(lags) // 2]} ms,"
        f" max {max(lags)} ms; cut-over {safe - stopped:.1f} s; --verify {verified - safe:.1f} s"
    )
    assert key_count >= KEY_COUNT
    assert [info(sources[0], it) for it in ("sync_full", "sync_partial_ok")] == ["1", "1"]
    assert not IS_FULL or rate > 0.95 * RATE, "the machine is too busy for this rate"
    assert not IS_FULL or max(lags) < 1000
