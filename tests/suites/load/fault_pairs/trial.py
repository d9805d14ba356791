"""Runs one pair: injects both faults, heals them one by one, and checks the cluster."""

import contextlib
import random
import subprocess
import time
from collections import Counter
from dataclasses import dataclass, field

from tests.harness.waiting import PATIENCE
from tests.suites.load.fault_pairs.cluster import (
    JOINER,
    LEAVER,
    REQUEST_ERRORS,
    Cluster,
    eventually,
    require,
)
from tests.suites.load.fault_pairs.pairs import Condition, Pair
from tests.suites.load.fault_pairs.workload import StoredKeys, verified_load

# How long one fault lasts alone. A second crash may lose writes unless it comes seconds later.
ALONE_SECONDS = (5, 8)
# The longest exceeds `--down-grace`.
TOGETHER_SECONDS = (3, 8, 8, 15, 15, 40)
# After this time, a step is postponed until the other fault is healed.
BLOCKED_SECONDS_MAX = 15
VIOLATIONS = ("lost", "stale", "corrupt", "duplicated", "reordered", "unbalanced")
COUNTS = ("acknowledged", "refused", "unknown", "reads", "unchecked", *VIOLATIONS)
POSSIBLE_LOSS = "DATA LOST"


@dataclass
class Outcome:
    failures: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    # Whether both faults had an effect before the first healing.
    has_overlapped: bool = False
    # From the second healing. None if the cluster is unfit for another pair.
    seconds_until_ok: float | None = None


def run_pair(cluster: Cluster, stored: StoredKeys, pair: Pair, seed: int, kilobits: int) -> Outcome:
    outcome, warnings = Outcome(), _count_loss_warnings(cluster)
    joiner, leaver = cluster.machines[JOINER], cluster.machines[LEAVER]
    _log(cluster, f"begins {pair}")
    try:
        if any(condition.kind.extra_node == LEAVER for condition in pair):
            leaver.boot()
            cluster.await_ok()
        with verified_load(cluster, kilobits, seed) as findings:
            _inject_and_heal(cluster, pair, random.Random(f"{seed} {pair}"), outcome)
            healed_at = time.monotonic()
            if leaver.should_run:
                cluster.decommission(leaver)
            cluster.await_ok()
            seconds = time.monotonic() - healed_at
            if joiner.should_run:
                cluster.decommission(joiner)
                cluster.await_ok()
        outcome.counts.update({name: findings[name] for name in COUNTS})
        if code := findings["exit_code"]:
            outcome.failures.append(f"loadgen verify has exited with {code}")
            outcome.failures += findings["faults"] or findings["notes"]
        if wrong := stored.count_wrong():
            outcome.counts["lost"] += wrong
            outcome.failures.append(f"{wrong} keys from before the pair are lost or changed")
        stored.overwrite()
        outcome.seconds_until_ok = seconds
    except (*REQUEST_ERRORS, subprocess.SubprocessError) as error:
        outcome.failures.append(str(error))
        outcome.failures += [f"{it.name}: {it.problem() or 'OK'}" for it in cluster.members()]
        for machine in cluster.members():
            machine.kill()
    for machine in cluster.machines.values():
        outcome.failures += [f"{machine.name} exited with {it}" for it in machine.unexpected_exits]
        machine.unexpected_exits.clear()
    outcome.counts[POSSIBLE_LOSS] = _count_loss_warnings(cluster) - warnings
    return outcome


class _Injection:
    """The progress of one fault."""

    def __init__(self, cluster: Cluster, condition: Condition, chance: random.Random) -> None:
        self._cluster, self.condition = cluster, condition
        self.nodes = [cluster.machines[name] for name in condition.nodes]
        self._fault = condition.kind(cluster, self.nodes, random.Random(chance.random()))
        self._is_injected = self.had_effect = False

    def take_effect(self) -> bool:
        """Also true if the fault's node has left before the fault could affect it."""
        if not self._is_injected and not self._has_node_left():
            _log(self._cluster, f"injects {self.condition}")
            self._fault.inject()
            self._is_injected = True
        if self._is_injected and not self.had_effect:
            with contextlib.suppress(*REQUEST_ERRORS):
                self.had_effect = self._fault.has_effect()
        return self.had_effect or self._has_node_left()

    def heal(self) -> bool:
        if self._is_injected:
            self._fault.heal()
            self._is_injected = False
            _log(self._cluster, f"has healed {self.condition}")
        for machine in self._cluster.members():
            if not machine.is_leaving:
                machine.restart_if_exited()
        return True

    def _has_node_left(self) -> bool:
        return any(node.is_leaving and not self._cluster.lists(node) for node in self.nodes)


def _inject_and_heal(cluster: Cluster, pair: Pair, chance: random.Random, outcome: Outcome) -> None:
    first, second = both = [_Injection(cluster, condition, chance) for condition in pair]
    # A fault cannot affect a node that has yet to join.
    eventually(0 if JOINER in pair.first.nodes else PATIENCE, first.take_effect)
    # A join or a leave might be over after a wait.
    if not pair.first.kind.extra_node:
        time.sleep(chance.uniform(*ALONE_SECONDS))
    for injection in (second, first):
        eventually(BLOCKED_SECONDS_MAX, injection.take_effect)
    outcome.has_overlapped = first.had_effect and second.had_effect
    time.sleep(chance.choice(TOGETHER_SECONDS))

    # One fault can mask the other: the disk of a crashed node fails only once the node starts.
    early, late = sorted(chance.sample(both, 2), key=lambda it: not it.had_effect)
    if not eventually(BLOCKED_SECONDS_MAX, early.heal):
        early, late = late, early
        require(f"the healing of {early.condition}", early.heal)
    if not early.had_effect:
        outcome.failures.append(f"{early.condition} had no effect")
    if not eventually(PATIENCE, late.take_effect):
        outcome.failures.append(f"{late.condition} had no effect")
    time.sleep(chance.uniform(*ALONE_SECONDS))
    require(f"the healing of {late.condition}", late.heal)


def _log(cluster: Cluster, text: str) -> None:
    for machine in cluster.machines.values():
        with machine.log.open("a") as log:
            print(time.strftime("%FT%TZ", time.gmtime()), "the test", text, file=log)


def _count_loss_warnings(cluster: Cluster) -> int:
    logs = cluster.folder.glob("*.log")
    return sum(log.read_text(errors="replace").count(POSSIBLE_LOSS) for log in logs)
