"""A cluster with --cache: its CPU beside a Redis Cluster without replicas, the keys that 3, 4 and 6
nodes hold, and what a client sees when a node is killed or paused.

  python3 -m tests.bench.cache [--nodes 3 4 6] [--rounds 3]
"""

import argparse
import contextlib
import itertools
import signal
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from tests.bench.elastic import await_balance, total
from tests.bench.replicated import CLIENTS_PER_NODE, GET, SET, Subject
from tests.bench.samples import Rounds, record
from tests.bench.subjects import ONE_SHARD
from tests.harness import goals
from tests.harness.nodes import UNPACED, Node, cluster, redis_cluster
from tests.harness.project import PICCOLO, REDIS_SERVER
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

MEMORY_BYTES = 32 << 20
FLAGS = [*ONE_SHARD, UNPACED, "--cache", "--replicas=1", f"--max-memory={MEMORY_BYTES}"]
FILLER_BYTES = 1000
PROBED_KEYS = 48
CPU_RATIO_GOAL, FAILOVER_SECONDS_GOAL, READ_SECONDS_GOAL = 0.6, 2, 0.5


def measure_cpu(args: argparse.Namespace, nodes: Sequence[Node], cache: Subject) -> None:
    loads = {"SET": SET, "GET": GET}
    rows = {f"{len(nodes)} nodes, {name}, pipeline 16": load for name, load in loads.items()}
    rounds, keys = Rounds("cpu_us"), f"--keys={args.keys}"
    flags = [keys, "--pipeline=16", f"--connections={CLIENTS_PER_NODE * len(nodes)}"]
    with redis_cluster(len(nodes), 0, args.valkey) as redis:
        subjects = {"piccolo": cache, "redis": Subject(redis, redis[0].port, True)}
        for subject in subjects.values():
            subject.cpu_us(args.keys, SET, keys, "--dist=seq", "--connections=1", "--pipeline=512")
        for _, title, name in itertools.product(range(args.rounds), rows, subjects):
            rounds.add(title, name, subjects[name].cpu_us(args.calls, rows[title], *flags))
    for title in rows:
        ratio = rounds.ratio(title, "piccolo", "redis")
        goals.at_most(rounds.describe(title), ratio, CPU_RATIO_GOAL)


def held_keys(nodes: Sequence[Node], cache: Subject) -> int:
    """Writes twice as much as fits, and returns how many keys remain."""
    count = 2 * len(nodes) * MEMORY_BYTES // FILLER_BYTES
    flags = [f"--keys={count}", f"--value-size={FILLER_BYTES}", "--dist=seq", "--pipeline=64"]
    with contextlib.closing(nodes[0].connect()) as client:
        client.call("FLUSHALL")
    cache.cpu_us(count, SET, *flags, "--connections=1")
    return int(total(nodes, "piccolo_keys"))


def read_until_answered(node: Node, key: int) -> float:
    """Returns the seconds of the longest read, which may have failed."""
    seconds = []
    with contextlib.closing(node.connect()) as client:

        def is_answered() -> bool:
            began = time.monotonic()
            try:
                client.call("GET", key)
            except Refused:
                return False
            finally:
                seconds.append(time.monotonic() - began)
            return True

        if not until(PATIENCE, is_answered):
            raise SystemExit(f"the key {key} still fails after {PATIENCE} s")
    return max(seconds)


def measure_failover(nodes: Sequence[Node], fault: signal.Signals) -> None:
    title, victim = f"{len(nodes)} nodes, {fault.name}", nodes[-1]
    victim.process.send_signal(fault)
    began = time.monotonic()
    with ThreadPoolExecutor(PROBED_KEYS) as readers:
        longest = max(readers.map(read_until_answered, [nodes[0]] * PROBED_KEYS, itertools.count()))
    seconds = time.monotonic() - began
    record(title, "piccolo", seconds=seconds, read_seconds=longest)
    goals.at_most(f"{title}, seconds until all keys answer", seconds, FAILOVER_SECONDS_GOAL)
    goals.at_most(f"{title}, seconds of the longest read", longest, READ_SECONDS_GOAL)
    victim.kill()
    victim.start(nodes[0])
    victim.await_ready()
    await_balance(nodes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--valkey", default=REDIS_SERVER)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 4, 6])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--calls", type=int, default=300_000, help="of one measurement")
    args = parser.parse_args()
    held = []
    for count in args.nodes:
        with cluster(args.piccolo, count, FLAGS) as nodes:
            await_balance(nodes)
            cache = Subject(nodes, nodes[0].ports["cluster-client"], True)
            measure_cpu(args, nodes, cache)
            held.append(held_keys(nodes, cache))
            record(f"{count} nodes", "piccolo", keys=held[-1], growth=held[-1] / held[0])
            print(f"{count} nodes hold {held[-1]} keys: {held[-1] / held[0]:.2f} times the first")
            for fault in (signal.SIGKILL, signal.SIGSTOP):
                measure_failover(nodes, fault)


if __name__ == "__main__":
    main()
