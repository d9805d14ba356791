"""Random pairs of faults on real processes, with users and TLS, under `loadgen verify` (root).

  python3 -m tests.suites.load.fault_pairs --minutes 30 --seed 1
  python3 -m tests.suites.load.fault_pairs --pair dead-link:n0:n1+restart:n0

Each fault must take effect. Once both are healed, every node must report OK and accept writes,
no write may be lost, and no node may have exited. Memory, files and disk use must not grow.
A cluster that does not recover is replaced, and the run continues.

The nodes are n0, n1 and so on, and `joiner` or `leaver` in a pair with a join or a leave.
"""

import argparse
import itertools
import os
import random
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.namespaces import isolate_mounts
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.reads import count_reads
from tests.suites.load.fault_pairs.cluster import Cluster, member_names, started_cluster
from tests.suites.load.fault_pairs.faults import FAULTS
from tests.suites.load.fault_pairs.growth import Figure, Growth
from tests.suites.load.fault_pairs.pairs import Pair, pairs_by_name, random_pairs
from tests.suites.load.fault_pairs.trial import POSSIBLE_LOSS, VIOLATIONS, Outcome, run_pair
from tests.suites.load.fault_pairs.workload import StoredKeys

PROGRAMS = (PICCOLO, LOADGEN, "cc", "ip", "iptables", "mkfs.ext4", "nm", "openssl", "tc")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog="faults:\n  " + "\n  ".join(it + ":NODE" * FAULTS[it].node_count for it in FAULTS),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--pair", action="append", default=[], help="run only this; repeatable")
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=3, help="5 are in zones")
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--local-reads", choices=("yes", "no"), default="no")
    parser.add_argument("--kilobits", type=int, default=600, help="of requests per second")
    args = parser.parse_args()
    known = pairs_by_name(member_names(args.nodes))
    for name in args.pair:
        if name not in known:
            parser.error(f"{name} is unknown, impossible, may lose writes, or ends the last node")
    args.pair = [known[name] for name in args.pair]
    if args.minutes <= 0:
        parser.error("--minutes must be positive")
    for program in PROGRAMS:
        if not shutil.which(program):
            parser.error(f"{program} is missing: run tests/setup --full and cargo build --release")
    return args


def chosen_pairs(args: argparse.Namespace) -> Iterator[Pair]:
    if args.pair:
        yield from args.pair
        return
    end = time.monotonic() + 60 * args.minutes
    pairs = random_pairs(member_names(args.nodes), args.seed)
    yield from itertools.takewhile(lambda _: time.monotonic() < end, pairs)


class Run:
    def __init__(self, args: argparse.Namespace) -> None:
        self._args, self._began = args, time.monotonic()
        self._outcomes: list[Outcome] = []
        self._figures: list[Figure] = []
        self.checks = Checks()

    def try_pairs(self, cluster: Cluster, pairs: Iterable[Pair]) -> None:
        """Ends early if the cluster does not recover."""
        stored = StoredKeys(cluster)
        growth = Growth(cluster)
        for pair in pairs:
            outcome = run_pair(cluster, stored, pair, self._args.seed, self._args.kilobits)
            self._outcomes.append(outcome)
            if outcome.seconds_until_ok is None:
                self._print_pair(pair, outcome, ["the cluster is replaced"])
                break
            facts = [f"OK after {outcome.seconds_until_ok:.1f} s"]
            facts += [f"{outcome.counts['acknowledged']} writes", growth.sample()]
            if self._args.local_reads == "yes":
                reads = count_reads(cluster.members())
                facts.append(f"since the nodes started, {reads}")
                if not reads.at_followers:
                    outcome.failures.append("no follower has served a read")
            self._print_pair(pair, outcome, facts)
        self._figures += growth.figures()

    def _print_pair(self, pair: Pair, outcome: Outcome, facts: Sequence[str]) -> None:
        notes = [] if outcome.has_overlapped else ["one fault masked the other"]
        if outcome.counts[POSSIBLE_LOSS]:
            notes.append(f"{POSSIBLE_LOSS} was logged")
        self.checks.holds(f"{pair}: {'; '.join([*facts, *notes])}", not outcome.failures)
        flags = (f"--{it} {vars(self._args)[it]}" for it in ("nodes", "shards", "kilobits", "seed"))
        replay = f"python3 -m {__package__} {' '.join(flags)} --pair {pair}"
        replay += f" --local-reads {self._args.local_reads}"
        for line in (*outcome.failures, replay):
            print(f"{'':6} {line}", flush=True)

    def summarize(self) -> None:
        outcomes, seconds = self._outcomes, time.monotonic() - self._began
        counts = sum((it.counts for it in outcomes), Counter[str]())
        waits = [it.seconds_until_ok for it in outcomes if it.seconds_until_ok is not None]
        rows = {
            "minutes": seconds / 60,
            "cores used": sum(os.times()[:4]) / seconds,
            "pairs": len(outcomes),
            "pairs with both effects at once": sum(it.has_overlapped for it in outcomes),
            "pairs that failed": sum(bool(it.failures) for it in outcomes),
            **{f"writes {it}": counts[it] for it in ("acknowledged", "refused", "unknown")},
            "reads": counts["reads"],
            "queue elements unchecked": counts["unchecked"],
            **{it: counts[it] for it in VIOLATIONS},
            f"log lines with {POSSIBLE_LOSS}": counts[POSSIBLE_LOSS],
        }
        if waits:
            rows["seconds until OK, median"] = statistics.median(waits)
            rows["seconds until OK, longest"] = max(waits)
        print()
        for name, value in rows.items():
            print(f"{'':6} {name:32}{round(value, 2):8}")
        print(f"\n{'':6} {'the node that uses most':32}{'early':>8}{'late':>8}{'limit':>8}")
        for name, early, late, limit in self._figures:
            row = f"{name:32}{early:8.1f}{late:8.1f}"
            if limit is None:
                print(f"{'':6} {row}   too few pairs to judge")
            else:
                self.checks.holds(f"{row}{limit:8.1f}", late <= limit)


def main() -> None:
    args = parse_arguments()
    isolate_mounts()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    root = Path(tempfile.mkdtemp(prefix="piccolo-fault-pairs-"))
    print(f"seed {args.seed}; the logs are in {root}, and stay if the run fails", flush=True)
    run, pairs = Run(args), chosen_pairs(args)
    settings = [f"--shards={args.shards}", f"--local-reads={args.local_reads}"]
    try:
        for number, first in enumerate(pairs):
            folder = root / f"cluster-{number}"
            folder.mkdir()
            with started_cluster(folder, args.nodes, settings) as cluster:
                run.try_pairs(cluster, itertools.chain([first], pairs))
    finally:
        run.summarize()
    if not run.checks.failed:
        shutil.rmtree(root)
    run.checks.end()


if __name__ == "__main__":
    main()
