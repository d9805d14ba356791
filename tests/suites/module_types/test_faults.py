"""Concurrent edits equal a model through a migration, a failover, a power cut and a restore.

Needs root. PICCOLO_FULL=1 uses values of ten times the size, replaces a node, and kills each.
"""

import contextlib
import math
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from tests.harness.nodes import Node, cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until
from tests.harness.writes import outcomes
from tests.suites.module_types.histories import History, PlainHistory, editing
from tests.suites.module_types.models import Document, Filter, Map, strings_of
from tests.suites.power_cuts.machines import FLAGS, Machine, boot, cut_power, machines, newcomer

IS_FULL = "PICCOLO_FULL" in os.environ
SCALE = 10 if IS_FULL else 1
SCRUBBING_FLAGS = ("--sync=always", "--scrub-bytes-per-second=80m")
LARGE_DOCUMENT = "large-document"
SEED = int(os.environ.get("PICCOLO_SEED") or Random().getrandbits(32))


class Scenario:
    def __init__(self, nodes: list[Machine]) -> None:
        self.nodes, self._seeds = nodes, Random(SEED)
        # A snapshot of a large value has several chunks, of 512 elements each.
        self.histories = [
            History(Document(LARGE_DOCUMENT, 500 * SCALE, 3000)),
            History(Document("small-document", 2, 50)),
            History(Document("cross-slot-document", 2, 1500), "document-log"),
            PlainHistory(Document("plain-document", 400 * SCALE, 3000)),
            History(Map("wide-document", 5000 * SCALE)),
            History(Map("cross-slot-wide-document", 500), "wide-log"),
            History(Filter("large-filter", 1_000_000 * SCALE)),
            History(Filter("growing-filter", 10), "filter-log"),
        ]
        with contextlib.closing(nodes[0].connect()) as client:
            for history in self.histories:
                client.call_all(history.model.reset())

    @contextlib.contextmanager
    def checked_edits(self, fault: str) -> Iterator[Callable[[], None]]:
        began_at = time.monotonic()
        with editing(self.histories, self.nodes, self._seeds) as await_progress:
            yield await_progress
            settle(self.nodes)
        self.check(self.nodes[0])
        self._check_followers()
        attempts = [it for history in self.histories for it in history.attempts.values()]
        unknown = sum(it.replies is None and not it.is_refused for it in attempts)
        seconds = time.monotonic() - began_at
        print(f"{fault}: {seconds:.1f} s; {len(attempts)} edits so far, {unknown} without a reply")

    def check(self, node: Node, complete_before: float = math.inf) -> None:
        with contextlib.closing(node.connect()) as client:
            for history in self.histories:
                history.check(client, complete_before)

    def _check_followers(self) -> None:
        """Reads show only a leader's value. The scrub compares it with the other replicas."""
        with contextlib.closing(self.nodes[0].connect()) as client:
            sizes = client.call_all([("MEMORY", "USAGE", it.model.key) for it in self.histories])
        goal = self._total("piccolo_scrubbed_bytes_total") + sum(map(int, strings_of(sizes)))
        assert until(PATIENCE, lambda: self._total("piccolo_scrubbed_bytes_total") > goal)
        assert self._total("piccolo_replicas_damaged_total") == 0

    def _total(self, series: str) -> float:
        return sum(node.metrics()[series] for node in self.nodes)


def piccolo(*words: str | Path) -> None:
    subprocess.run([PICCOLO, *words], check=True, timeout=PATIENCE)


def leads(node: Node, key: str) -> bool:
    [reply] = outcomes(node.ports["cluster-client"], [("EXISTS", key)])
    return not isinstance(reply, Refused)


def test_concurrent_edits_equal_the_models_after_each_fault(tmp_path: Path) -> None:
    print(f"PICCOLO_SEED={SEED} repeats the edits, but not their timing")
    with machines(1, *SCRUBBING_FLAGS) as nodes, contextlib.ExitStack() as stack:
        scenario = Scenario(nodes)
        with scenario.checked_edits("two nodes join"):
            nodes.extend(stack.enter_context(newcomer(nodes[0], name)) for name in ("n1", "n2"))
        if IS_FULL:
            with scenario.checked_edits("a node is replaced"):
                nodes.append(stack.enter_context(newcomer(nodes[0], "n3")))
                settle(nodes)
                piccolo("leave", f"--admin=127.0.0.1:{nodes.pop(1).ports['admin']}")

        for victim in nodes if IS_FULL else [next(it for it in nodes if leads(it, LARGE_DOCUMENT))]:
            with scenario.checked_edits("a leader is killed") as await_progress:
                victim.kill()
                await_progress()
                victim.boot()

        with scenario.checked_edits("all nodes lose power"):
            cut_power(nodes)
            boot(nodes)

        with scenario.checked_edits("a backup"):
            backup_began_at = time.monotonic()
            piccolo("backup", tmp_path / "backup", f"--from=127.0.0.1:{nodes[0].port}")
    with cluster(PICCOLO, 1, FLAGS) as [target]:
        piccolo("restore", tmp_path / "backup", f"--to=127.0.0.1:{target.port}")
        scenario.check(target, backup_began_at)
