"""CPU per command of three nodes with three replicas, beside a Redis Cluster with as many.

The Redis Cluster has three primaries with two replicas each. It and Piccolo's cluster ports serve
`redis-benchmark --cluster`, which puts the keys of each primary into one slot. Without `--cluster`
the client uses all slots, through the client port of one node. CPU time covers all processes.
Cluster clients keep leaders spread. A second cluster has none, so its leaders gather.

  python3 -m tests.bench.replicated [--only GET] [--rounds 7] [--baseline OTHER_PICCOLO]
"""

import argparse
import contextlib
import dataclasses
from collections.abc import Sequence

from tests.bench.deployed.warm_up import GATHERED_PERCENT_MIN
from tests.bench.samples import Rounds
from tests.bench.subjects import ONE_SHARD
from tests.bench.workloads import RANDOM, VALUE, Workload, cpu_us
from tests.harness import goals
from tests.harness.nodes import Node, Server, cluster, redis_cluster
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until

# With --cluster, redis-benchmark replaces this with a hash tag of the connection's primary.
TAG = "{tag}"
PRIMARIES = 3
SET = Workload(f"SET key:{TAG}{RANDOM} {VALUE}")
LPUSH = Workload(f"LPUSH list:{TAG}{RANDOM} {VALUE}", key_share=0.03)
# The workload, the pipeline depth, and the goals for the cluster port and the client port.
ROWS = {
    "SET, pipeline 16": (SET, 16, (0.5, 0.7)),
    "GET, pipeline 16": (Workload(f"GET key:{TAG}{RANDOM}", call_share=2), 16, (0.5, 1.0)),
    "LPUSH, pipeline 16": (LPUSH, 16, (0.6, 0.8)),
    "SET, pipeline 1": (dataclasses.replace(SET, call_share=0.15), 1, (0.85, 1.3)),
}
# Random writes for each key before the first round. Then 95 % of the keys exist.
WRITES_PER_KEY = 3
# The most CPU time relative to --baseline.
BASELINE_RATIO_MAX = 1.05


@dataclasses.dataclass(frozen=True)
class Subject:
    servers: Sequence[Server]
    port: int
    has_cluster_client: bool

    def cpu_us(self, workload: Workload, keys: int, calls: int, pipeline: int) -> float:
        flags = f"-P {pipeline} -p {self.port}"
        if self.has_cluster_client:
            return cpu_us(self.servers, workload, keys // PRIMARIES, calls, f"{flags} --cluster")
        untagged = dataclasses.replace(workload, command=workload.command.replace(TAG, ""))
        return cpu_us(self.servers, untagged, keys, calls, flags)


def is_home(node: Node) -> bool:
    metrics = node.metrics()
    return (
        100 * metrics["piccolo_slots_led"] / metrics["piccolo_slots_held"] >= GATHERED_PERCENT_MIN
    )


def gather_leaders(node: Node) -> None:
    """Keeps a light load on the node's client port until the node leads the slots."""
    with contextlib.closing(node.connect()) as client:
        reads = [("GET", number) for number in range(100)]
        if not until(PATIENCE, lambda: client.call_all(reads) and is_home(node)):
            raise SystemExit("the leaders did not gather")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--baseline", help="a second Piccolo program, measured in the same rounds")
    parser.add_argument("--only", default="", help="a part of the rows' names")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--calls", type=int, default=200_000, help="of one measurement")
    args = parser.parse_args()
    rows, rounds = [row for row in ROWS if args.only in row], Rounds("cpu_us")
    with contextlib.ExitStack() as stack:
        redis = stack.enter_context(redis_cluster(PRIMARIES, 2))
        subjects = {"redis": Subject(redis, redis[0].port, True)}
        for prefix, program in (("", args.piccolo), ("baseline ", args.baseline)):
            if program:
                nodes = stack.enter_context(cluster(program, 3, ONE_SHARD))
                ports = nodes[0].ports
                subjects[f"{prefix}cluster port"] = Subject(nodes, ports["cluster-client"], True)
                subjects[f"{prefix}client port"] = Subject(nodes, ports["client"], False)
        gathered = stack.enter_context(cluster(args.piccolo, 3, ONE_SHARD))
        gather_leaders(gathered[0])
        subjects["home node"] = Subject(gathered, gathered[0].ports["client"], False)
        for subject in subjects.values():
            subject.cpu_us(SET, args.keys, args.keys * WRITES_PER_KEY, 64)
        for _ in range(args.rounds):
            for row in rows:
                workload, pipeline, _ = ROWS[row]
                for name, subject in subjects.items():
                    rounds.add(row, name, subject.cpu_us(workload, args.keys, args.calls, pipeline))
        if not is_home(gathered[0]):
            raise SystemExit("the load has spread the leaders again; use fewer --calls")
    for row in rows:
        print(rounds.describe(row))
        goals.at_most(f"{row}, home node", rounds.ratio(row, "home node", "redis"), ROWS[row][2][1])
        for port, goal in zip(("cluster port", "client port"), ROWS[row][2], strict=True):
            goals.at_most(f"{row}, {port}", rounds.ratio(row, port, "redis"), goal)
            if args.baseline:
                ratio = rounds.ratio(row, port, f"baseline {port}")
                goals.at_most(f"{row}, {port}, over the baseline", ratio, BASELINE_RATIO_MAX)


if __name__ == "__main__":
    main()
