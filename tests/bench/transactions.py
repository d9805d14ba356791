"""CPU, latency and rate of MULTI across slots, beside redis-server and the last release.

A transaction is 2 or 100 SETs of 100 bytes on random keys, or 2 SETs on the same two keys. For CPU
and rate, 50 connections each send one transaction and then read the replies; latency is measured
on one connection. One node with one shard is compared with redis-server. Three nodes are compared
with three nodes of --released, whose MULTI is atomic only within a slot. The servers are measured
in rotation, and each ratio is the median of the ratios of the single rounds.

  python3 -m tests.bench.transactions [--released PROGRAM] [--rounds 5] [--seconds 1]
"""

import argparse
import contextlib
import itertools
import random
import time
from collections.abc import Mapping, Sequence
from statistics import median

from tests.bench import lockstep, samples
from tests.bench.lockstep import VALUE, Step
from tests.bench.subjects import ONE_SHARD, one_shard
from tests.harness import goals
from tests.harness.nodes import Server, cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import encode
from tests.harness.usage import cpu_s

CONNECTIONS = 50
# The transactions of a workload are encoded once, and together have this many SETs.
SETS = 20_000
KEYS = 1_000_000
# In different slots.
HOT_KEYS = ("hot:a", "hot:b")
# Of --seconds.
LATENCY_SHARE = 0.3

# A request and its reply.
Transaction = tuple[bytes, bytes]


def transaction(keys: Sequence[str]) -> Transaction:
    request = encode("MULTI") + b"".join(encode("SET", key, VALUE) for key in keys) + encode("EXEC")
    count = len(keys)
    return request, b"+OK\r\n" + b"+QUEUED\r\n" * count + b"*%d\r\n" % count + b"+OK\r\n" * count


def on_random_keys(size: int) -> list[Transaction]:
    keys = [f"key:{number:012}" for number in random.sample(range(KEYS), SETS)]
    return [transaction(keys[first : first + size]) for first in range(0, SETS, size)]


def connect(
    servers: Sequence[Server], stack: contextlib.ExitStack, load: Sequence[Transaction], count: int
) -> list[Step]:
    """Steps that each send one transaction on each of `count` connections to all servers."""
    sockets = [lockstep.connect(servers[number % len(servers)], stack) for number in range(count)]
    steps = []
    for first in range(0, len(load), count):
        pairs = list(zip(sockets, load[first : first + count], strict=True))
        requests = [(socket, request) for socket, (request, _) in pairs]
        steps.append(Step(count, requests, [(socket, reply) for socket, (_, reply) in pairs]))
    return steps


def measure(
    servers: Sequence[Server], crowd: Sequence[Step], single: Sequence[Step], seconds: float
) -> dict[str, float]:
    began, before = time.monotonic(), cpu_s(servers)
    count = lockstep.repeat(crowd, seconds)
    cpu, times = cpu_s(servers) - before, [time.monotonic()]
    for step in itertools.cycle(single):
        step.run()
        times.append(time.monotonic())
        if times[-1] - times[0] > seconds * LATENCY_SHARE:
            break
    return {
        "cpu_us": cpu * 1e6 / count,
        "p50_us": median(end - start for start, end in itertools.pairwise(times)) * 1e6,
        "per_second": count / (times[0] - began),
    }


def compare(
    args: argparse.Namespace,
    title: str,
    subjects: Mapping[str, Sequence[Server]],
    load: Sequence[Transaction],
) -> dict[str, float]:
    """Prints each figure, and returns its ratio of the first subject to the second."""
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in subjects}
    with contextlib.ExitStack() as stack:
        crowds = {name: connect(s, stack, load, CONNECTIONS) for name, s in subjects.items()}
        singles = {name: connect(s, stack, load, 1) for name, s in subjects.items()}
        # Creates the keys, so that all rounds only overwrite.
        for step in itertools.chain(*crowds.values()):
            step.run()
        for number in range(args.rounds):
            for name in sorted(subjects, reverse=bool(number % 2)):
                figures = measure(subjects[name], crowds[name], singles[name], args.seconds)
                samples.record(title, name, **figures)
                rounds[name].append(figures)
    return samples.print_ratios(title, *rounds.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--released", metavar="PROGRAM", help="the piccolo of release 0.2.0")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="of one measurement")
    args = parser.parse_args()
    loads = {f"MULTI of {size} SETs": on_random_keys(size) for size in (2, 100)}
    with one_shard(args.piccolo, "--replicas=1") as node, redis_server() as redis:
        for name, load in loads.items():
            title = f"{name}, one node"
            ratios = compare(args, title, {"piccolo": [node], "redis": [redis]}, load)
            goals.at_most(f"{title}: CPU by redis-server's", ratios["cpu_us"], 1)
    if not args.released:
        print("three nodes are measured only with --released")
        return
    flags = [*ONE_SHARD, "--move-steps-per-second=0"]
    with cluster(args.piccolo, 3, flags) as nodes, cluster(args.released, 3, flags) as released:
        subjects = {"piccolo": nodes, "released": released}
        for name, load in loads.items():
            title = f"{name}, three nodes"
            ratios = compare(args, title, subjects, load)
            goals.at_most(f"{title}: CPU by the release's", ratios["cpu_us"], 3)
            goals.at_most(f"{title}: median latency by the release's", ratios["p50_us"], 3)
        title = "two hot keys, three nodes"
        ratios = compare(args, title, subjects, [transaction(HOT_KEYS)] * CONNECTIONS)
        goals.at_least(f"{title}: rate by the release's", ratios["per_second"], 1 / 3)


if __name__ == "__main__":
    main()
