"""The rate of changes that a REST watcher keeps up with through a join, a leave and a crash.

Takes the programs from PICCOLO_BIN and PICCOLO_CERIALIZER, by default those of target/release.

  python3 -m tests.bench.watch [--rate 10000]
"""

import argparse

from tests.harness import goals
from tests.suites.rest.counters import watch_through_changes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--rate", type=int, default=10_000, help="the goal, in changes a second")
    rate = parser.parse_args().rate
    # A tenth more, since writes wait during the failover.
    outcome = watch_through_changes(replicas=3, rate=rate * 11 // 10)
    goals.at_least("changes a second", round(outcome.changes / outcome.seconds), rate)
    goals.at_most("resets", outcome.resets, 0)


if __name__ == "__main__":
    main()
