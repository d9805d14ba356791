"""CPU per GET and SET of a node with two shards, beside a node with one.

python3 -m tests.bench.shards [--rounds 7]
"""

import argparse

from tests.bench.samples import Rounds
from tests.bench.subjects import one_shard
from tests.bench.workloads import cpu_us, create_data, select
from tests.harness import goals
from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO

RATIO_MAX_BY_PIPELINE = {16: 1.2, 64: 1.4}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--calls", type=int, default=500_000, help="of one measurement")
    args = parser.parse_args()
    workloads, rounds = select(["GET", "SET"]), Rounds("cpu_us")
    rows = {
        f"{command}, pipeline {pipeline}": (workload, pipeline)
        for pipeline in RATIO_MAX_BY_PIPELINE
        for command, workload in workloads.items()
    }
    with (
        one_shard(args.piccolo, "--replicas=1") as one,
        cluster(args.piccolo, 1, ["--replicas=1", "--shards=2", "--pin=off"]) as [two],
    ):
        create_data([one, two], workloads.values(), args.keys)
        for _ in range(args.rounds):
            for row, (workload, pipeline) in rows.items():
                for name, node in [("one shard", one), ("two shards", two)]:
                    flags = f"-P {pipeline} -p {node.port}"
                    rounds.add(row, name, cpu_us([node], workload, args.keys, args.calls, flags))
    for row, (_, pipeline) in rows.items():
        ratio = rounds.ratio(row, "two shards", "one shard")
        goals.at_most(rounds.describe(row), ratio, RATIO_MAX_BY_PIPELINE[pipeline])


if __name__ == "__main__":
    main()
