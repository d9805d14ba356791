"""CPU of PUBLISH, and of LPUSH to a waiting BRPOP, on one shard beside redis-server.

50 connections send pipelines of 1 or 16 commands with values of 100 bytes. PUBLISH goes to one
channel with 1 or 100 subscribers. Each LPUSH goes to a list of its own, on which one client has
sent BRPOP before; the figure is for both commands together. The servers are measured in rotation,
and each ratio is the median of the ratios of the single rounds.

  python3 -m tests.bench.messaging [--rounds 9] [--seconds 1] [WORKLOAD ...]
"""

import argparse
import contextlib
import functools
import resource
from collections.abc import Callable, Mapping
from statistics import median

from tests.bench import lockstep, samples
from tests.bench.lockstep import VALUE, Step
from tests.bench.subjects import one_shard
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import encode
from tests.harness.usage import cpu_s

CONNECTIONS = 50
# By pipeline depth: the maximum CPU ratio to redis-server.
GOALS = {1: 1.0, 16: 0.8}
WARM_UP_SECONDS = 0.1

Workload = Callable[[Server, contextlib.ExitStack, int], Step]


def publish(count: int, server: Server, stack: contextlib.ExitStack, pipeline: int) -> Step:
    # A new channel, because the subscribers of the last workload may not be removed yet.
    channel = f"channel:{count}:{pipeline}"
    subscribers = [lockstep.connect(server, stack) for _ in range(count)]
    for subscriber in subscribers:
        lockstep.subscribe(subscriber, [channel])
    publishers = [lockstep.connect(server, stack) for _ in range(CONNECTIONS)]
    return lockstep.publish(publishers, subscribers, channel, pipeline)


def push(server: Server, stack: contextlib.ExitStack, pipeline: int) -> Step:
    keys = [f"queue:{number}" for number in range(CONNECTIONS * pipeline)]
    waiters = {key: lockstep.connect(server, stack) for key in keys}
    requests = [(waiter, encode("BRPOP", key, 0)) for key, waiter in waiters.items()]
    replies = [(waiter, encode(key, VALUE)) for key, waiter in waiters.items()]
    for first in range(0, len(keys), pipeline):
        producer, own = lockstep.connect(server, stack), keys[first : first + pipeline]
        requests.append((producer, b"".join(encode("LPUSH", key, VALUE) for key in own)))
        replies.append((producer, b":1\r\n" * pipeline))
    return Step(len(keys), requests, replies)


WORKLOADS: dict[str, tuple[str, Workload]] = {
    "publish-1": ("PUBLISH to 1 subscriber", functools.partial(publish, 1)),
    "publish-100": ("PUBLISH to 100 subscribers", functools.partial(publish, 100)),
    "brpop": ("LPUSH to a waiting BRPOP", push),
}


def measure(
    args: argparse.Namespace, servers: Mapping[str, Server], workload: Workload, pipeline: int
) -> dict[str, list[float]]:
    """Each server's CPU microseconds per operation, by round."""
    costs: dict[str, list[float]] = {name: [] for name in servers}
    with contextlib.ExitStack() as stack:
        steps = {name: [workload(server, stack, pipeline)] for name, server in servers.items()}
        for number in range(args.rounds):
            for name in sorted(servers, reverse=bool(number % 2)):
                lockstep.repeat(steps[name], WARM_UP_SECONDS)
                before = cpu_s([servers[name]])
                operations = lockstep.repeat(steps[name], args.seconds)
                costs[name].append((cpu_s([servers[name]]) - before) * 1e6 / operations)
    return costs


def compare(
    args: argparse.Namespace, servers: Mapping[str, Server], name: str, pipeline: int
) -> tuple[str, float, float]:
    """Prints a row of the table, and returns its title, its ratio and the goal."""
    about, workload = WORKLOADS[name]
    title, costs = f"{about}, pipeline {pipeline}", measure(args, servers, workload, pipeline)
    for server, rounds in costs.items():
        for cost in rounds:
            samples.record(title, server, cpu_us=cost)
    ours, theirs = costs["piccolo"], costs["redis"]
    ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
    spread = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    print(f"| {title} | {median(ours):.2f} | {median(theirs):.2f} | {spread} |")
    return title, median(ratios), GOALS[pipeline]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("workloads", nargs="*", default=WORKLOADS, metavar="|".join(WORKLOADS))
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1, help="of one measurement")
    args = parser.parse_args()
    if unknown := set(args.workloads) - set(WORKLOADS):
        parser.error(f"no workload is called {unknown.pop()}")
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with one_shard(args.piccolo, "--replicas=1") as node, redis_server() as redis:
        servers = {"piccolo": node, "redis": redis}
        print("| workload | piccolo us/op | redis us/op | piccolo/redis |\n|---|---:|---:|---:|")
        results = [compare(args, servers, name, n) for name in args.workloads for n in GOALS]
    for result in results:
        goals.at_most(*result)


if __name__ == "__main__":
    main()
