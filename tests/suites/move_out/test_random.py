"""Moves under random writes and faults. A seed selects the servers, the faults and the commands."""

import contextlib
import os
import random
import time
import uuid

import pytest

from tests.harness.nodes import Node, cluster, redis_server, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until
from tests.suites.follow.keyspace import send
from tests.suites.move_out.comparison import differences
from tests.suites.move_out.program import (
    IN_SYNC,
    NODE_FLAGS,
    VALKEY,
    moving,
    refuses_writes,
    set_read_only,
)
from tests.suites.move_out.workload import SHORT_TTL_MILLIS_MAX, Workload

FIRST_SEED = int(os.environ.get("PICCOLO_MOVE_SEED", "0"))
RUN_COUNT = int(os.environ.get("PICCOLO_MOVE_RUNS", "6"))
# Each has another mapping than every entry of the other list.
SOURCE_MAPPINGS = (
    [],
    [],
    ["--single-slot-databases=0,1,2"],
    ["--single-slot-databases=1,2"],
    ["--key-groups={large}:,{*}:"],
)
TARGET_MAPPINGS = (["--key-groups={h}:,{l}:,{log:*}"], ["--single-slot-databases=0,1"])
# Seeds take these in turn, so that any six runs have all of them.
TARGETS = ("valkey", "piccolo", "valkey-aof", "piccolo-3", "valkey-rdb", "piccolo-disk")
STRAY_WRITES = ("SET stray 1", "RPUSH log:a -1", "SELECT 1;SET n:0 stray", "DEL sum:a")


class Scenario:
    """The public methods after `run` are its random steps."""

    def __init__(self, seed, stack):
        self.random, self.steps = random.Random(seed), []
        self.target_kind = TARGETS[seed % len(TARGETS)]
        self.sources = stack.enter_context(self._start_source())
        self.targets = self._start_target(stack)
        self.target = self.targets[0]
        self.workload = Workload(self.sources, seed, isinstance(self.target, Node))
        stack.enter_context(self.workload)
        self.workload.fill()
        self.workload.start()
        self.move = stack.enter_context(moving(self.sources[0], self.target))

    def run(self):
        """Returns the exit code, and the seconds from the start of the cut-over to the exit."""
        # Faults begin once the move has passed the checks of its start.
        assert until(
            PATIENCE, lambda: int(_answer(self.target, "DBSIZE") or 0) or self._has_ended()
        )
        steps = [self.await_sync, self.kill_target, self.kill_target, self.flush, self.cancel]
        steps += [self.kill_source] * 3 * (len(self.sources) > 1)
        steps = self.random.sample(steps, self.random.randint(1, 3))
        if self.random.random() < 0.15:
            steps.insert(self.random.randrange(len(steps) + 1), self.stray_write)
        if self.random.random() < 0.7:
            steps.insert(self.random.randrange(len(steps) + 1), self.await_sync)
        for step in steps:
            self._await_writes()
            if not self._has_ended():
                self.steps.append(step.__name__)
                step()
        return self._cut_over()

    def await_sync(self):
        assert until(PATIENCE, lambda: self.move.has_printed(IN_SYNC) or self._has_ended())

    def kill_source(self):
        # The move talks to the first node.
        with self._outage(self.random.choice([self.sources[0], *self.sources]), self.sources):
            pass

    def kill_target(self):
        with self._target_outage():
            pass

    def flush(self):
        self.workload.flush()

    def stray_write(self):
        # The key may have another type.
        with contextlib.suppress(Refused):
            send(self.target, self.random.choice(STRAY_WRITES))

    def cancel(self):
        source, value = self.sources[0], uuid.uuid4().hex
        set_read_only(source)
        self.workload.await_refusals()
        set_read_only(source, "no")
        # The move may have been faster. Only if it copies this write, it has seen the cancellation.
        assert until(PATIENCE, lambda: _answer(source, f"SET marker {value}"))
        assert until(
            PATIENCE,
            lambda: _answer(self.target, "GET marker") == value.encode() or self._has_ended(),
        )
        if self._has_ended():
            self.steps.append("(too late)")
            send(source, "DEL marker")
        else:
            self.workload.start()

    def _cut_over(self):
        fault = None
        if not self._has_ended():
            self._await_writes()
            fault = self.random.choice([None, None, None, None, "source", "target"])
        node = self.random.choice(self.sources)
        self.steps.append("cut_over" if self.move.has_printed(IN_SYNC) else "early_cut_over")
        # A target that is killed any later could lose data after the move's last look at it.
        with self._target_outage() if fault == "target" else contextlib.nullcontext():
            start = time.monotonic()
            set_read_only(node)
        if fault == "target":
            self.steps.append("(target down)")
        elif fault == "source" and len(self.sources) > 1:
            self.steps.append("kill_source")
            self.kill_source()
        return self.move.process.wait(2 * PATIENCE), time.monotonic() - start

    def _has_ended(self):
        return self.move.has_exited()

    def _await_writes(self):
        goal = self.workload.batch_count() + self.random.randrange(5, 50)
        assert until(PATIENCE, lambda: self.workload.batch_count() >= goal or self._has_ended())

    @contextlib.contextmanager
    def _target_outage(self):
        if self.target_kind == "valkey-rdb":
            send(self.target, "SAVE")
            self._await_writes()
        with self._outage(self.random.choice(self.targets), self.targets):
            yield

    @contextlib.contextmanager
    def _outage(self, server, members):
        server.kill()
        yield
        others = [member for member in members if member is not server]
        # DBSIZE needs every slot, so it shows that the others have taken over.
        if others and self.random.random() < 0.5:
            assert until(PATIENCE, lambda: _answer(others[0], "DBSIZE"))
        server.start(*others[:1])
        server.await_ready()
        if isinstance(server, Node):
            settle(members)

    def _start_source(self):
        flags = [*NODE_FLAGS, *self.random.choice(SOURCE_MAPPINGS)]
        flags.append(f"--shards={self.random.choice((1, 1, 1, 2))}")
        flags.append(f"--local-reads={self.random.choice(('no', 'no', 'no', 'yes'))}")
        count, has_disks = self.random.choice((1, 3, 3, 3)), self.random.random() < 0.5
        self.source_kind = " ".join([f"{count} nodes", *flags[len(NODE_FLAGS) :]])
        self.source_kind += has_disks * " with disks"
        return cluster(PICCOLO, count, flags, has_disks=has_disks)

    def _start_target(self, stack):
        if self.target_kind.startswith("valkey"):
            flags = ["--appendonly", "yes" if self.target_kind == "valkey-aof" else "no"]
            return [stack.enter_context(redis_server(*flags, program=VALKEY))]
        flags = [*NODE_FLAGS, "--shards=1", *self.random.choice(TARGET_MAPPINGS)]
        count = 3 if self.target_kind == "piccolo-3" else 1
        has_disks = self.target_kind == "piccolo-disk"
        return stack.enter_context(cluster(PICCOLO, count, flags, has_disks=has_disks))


def _answer(server, line):
    with contextlib.suppress(Refused):
        return send(server, line)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + RUN_COUNT))
def test_exit_code_0_means_equal_data(seed):
    print(f"\nPICCOLO_MOVE_SEED={seed} PICCOLO_MOVE_RUNS=1 tests/run move-out repeats this run")
    with contextlib.ExitStack() as stack:
        scenario = Scenario(seed, stack)
        try:
            code, pause = scenario.run()
        finally:
            print(f"seed {seed}: {scenario.source_kind} to {scenario.target_kind}:", end=" ")
            print(*scenario.steps, end="; ")
        print(f"exit code {code}, pause {pause:.1f} s")
        expired_at = time.monotonic() + SHORT_TTL_MILLIS_MAX / 1000
        assert code == 0 or (code == 1 and "stray_write" in scenario.steps)
        if code == 0:
            scenario.workload.await_refusals()
            assert all(map(refuses_writes, scenario.sources))
            assert until(PATIENCE, lambda: time.monotonic() > expired_at)
            found = list(scenario.workload.lost_writes(scenario.target))
            found += differences(scenario.sources[0], scenario.target)
            assert not found, "\n".join(found[:20])
