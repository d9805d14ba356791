"""CPU per command of 3, 6 and 12 nodes, beside a Redis Cluster with as many primaries.

Each primary has two replicas. `loadgen` sends random keys of all slots, as a cluster client. With
three nodes it also uses one node's client port, both with spread leaders and with leaders that have
gathered there. CPU time covers all processes.

  python3 -m tests.bench.replicated [--nodes 12] [--only GET] [--baseline OTHER_PICCOLO]
"""

import argparse
import contextlib
import dataclasses
import itertools
import json
import subprocess
from collections.abc import Iterator, Sequence

from tests.bench.deployed.warm_up import GATHERED_PERCENT_MIN
from tests.bench.elastic import await_balance
from tests.bench.samples import Rounds
from tests.bench.subjects import ONE_SHARD, SPREAD_FLAG
from tests.harness import goals
from tests.harness.nodes import DEFAULT_REPLICAS, UNPACED, Node, Server, cluster, redis_cluster
from tests.harness.project import LOADGEN, PICCOLO, REDIS_SERVER
from tests.harness.usage import cpu_s
from tests.harness.waiting import PATIENCE, until

CLIENTS_PER_NODE = 4
# The most CPU time relative to --baseline.
BASELINE_RATIO_MAX = 1.05
PORTS = CLUSTER_PORT, CLIENT_PORT, HOME_NODE = "cluster port", "client port", "home node"


@dataclasses.dataclass(frozen=True)
class Row:
    # The flag of `loadgen run` that selects the command.
    load: str
    pipeline: int
    # Of --calls.
    call_share: float
    # The most CPU time relative to the Redis Cluster.
    cluster_port_goal: float
    client_port_goal: float


SET, GET, LPUSH = "--ratio=set=1", "--ratio=get=1", "--command=LPUSH list:__key__ __data__"
ROWS = {
    "SET, pipeline 16": Row(SET, 16, 1, 0.9, 0.7),
    "SET, pipeline 1": Row(SET, 1, 0.15, 1.0, 1.3),
    "GET, pipeline 16": Row(GET, 16, 2, 0.9, 1.0),
    "GET, pipeline 1": Row(GET, 1, 0.3, 1.0, 1.3),
    "LPUSH, pipeline 16": Row(LPUSH, 16, 0.5, 0.9, 0.8),
}


@dataclasses.dataclass(frozen=True)
class Subject:
    servers: Sequence[Server]
    port: int
    has_cluster_client: bool

    def cpu_us(self, calls: int, *flags: str) -> float:
        scheme = "resp+cluster" if self.has_cluster_client else "resp"
        command = [str(LOADGEN), "run", f"{scheme}://127.0.0.1:{self.port}", *flags]
        # Otherwise the servers would also spend CPU time on listing their members.
        command.append("--no-events")
        before = cpu_s(self.servers)
        output = subprocess.check_output([*command, f"--requests={calls}", "--format=json"])
        seconds = cpu_s(self.servers) - before
        if json.loads(output)["errors"]["total"]:
            raise SystemExit(f"loadgen got errors: {output.decode()}")
        return seconds * 1e6 / calls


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


@contextlib.contextmanager
def started(args: argparse.Namespace, count: int) -> Iterator[dict[str, Subject]]:
    with contextlib.ExitStack() as stack:
        redis = stack.enter_context(redis_cluster(count, DEFAULT_REPLICAS - 1, args.valkey))
        subjects = {"redis": Subject(redis, redis[0].port, True)}
        for prefix, program in (("", args.piccolo), ("baseline ", args.baseline)):
            if not program:
                continue
            nodes = stack.enter_context(cluster(program, count, [*ONE_SHARD, UNPACED, SPREAD_FLAG]))
            await_balance(nodes)
            subjects[prefix + CLUSTER_PORT] = Subject(nodes, nodes[0].ports["cluster-client"], True)
            if count == DEFAULT_REPLICAS:
                subjects[prefix + CLIENT_PORT] = Subject(nodes, nodes[0].port, False)
        if count > DEFAULT_REPLICAS:
            yield subjects
            return
        gathered = stack.enter_context(cluster(args.piccolo, count, [*ONE_SHARD, UNPACED]))
        gather_leaders(gathered[0])
        yield subjects | {HOME_NODE: Subject(gathered, gathered[0].port, False)}
        if not is_home(gathered[0]):
            raise SystemExit("the load has spread the leaders again; use fewer --calls")


def measure(args: argparse.Namespace, count: int) -> None:
    rows = {f"{count} nodes, {name}": row for name, row in ROWS.items() if args.only in name}
    rounds, keys = Rounds("cpu_us"), f"--keys={args.keys}"
    with started(args, count) as subjects:
        for subject in subjects.values():
            subject.cpu_us(args.keys, SET, keys, "--dist=seq", "--connections=1", "--pipeline=512")
        for number, (title, row) in itertools.product(range(args.rounds), rows.items()):
            flags = [row.load, keys, f"--pipeline={row.pipeline}", f"--seed={number + 1}"]
            flags.append(f"--connections={CLIENTS_PER_NODE * count}")
            for name, subject in subjects.items():
                rounds.add(title, name, subject.cpu_us(int(args.calls * row.call_share), *flags))
    for title, row in rows.items():
        print(rounds.describe(title))
        for port in (port for port in PORTS if port in subjects):
            goal = row.cluster_port_goal if port == CLUSTER_PORT else row.client_port_goal
            goals.at_most(f"{title}, {port}", rounds.ratio(title, port, "redis"), goal)
            if f"baseline {port}" in subjects:
                ratio = rounds.ratio(title, port, f"baseline {port}")
                goals.at_most(f"{title}, {port}, over the baseline", ratio, BASELINE_RATIO_MAX)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--valkey", default=REDIS_SERVER)
    parser.add_argument("--baseline", help="a second Piccolo program, measured in the same rounds")
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 12])
    parser.add_argument("--only", default="", help="a part of the rows' names")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--calls", type=int, default=60_000, help="of one measurement")
    args = parser.parse_args()
    if min(args.nodes) < DEFAULT_REPLICAS:
        parser.error(f"--nodes must be {DEFAULT_REPLICAS} or more")
    for count in args.nodes:
        measure(args, count)


if __name__ == "__main__":
    main()
