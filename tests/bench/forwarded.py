"""The CPU cost of a GET that a node forwards to another node.

Starts two nodes with one shard and one replica per slot, and puts 100,000 keys with 100-byte values
into one slot. Runs redis-benchmark in turn against the slot's leader, the other node and
redis-server. Prints the total CPU time of both nodes per GET.

  python3 -m tests.bench.forwarded [--rounds 5] [--pipeline 16]
"""

import argparse
import subprocess
from statistics import median

from tests.bench import samples
from tests.bench.subjects import ONE_SHARD
from tests.harness import goals
from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.usage import cpu_s

KEY = "{tag}:__rand_int__"
# The maximum CPU ratio of a forwarded GET to a GET at the leader.
RATIO_MAX = 2.5


def microseconds(servers, words, pipeline, count, keys):
    """CPU time of all servers for each command that redis-benchmark sends to the first."""
    line = ["redis-benchmark", "-p", str(servers[0].port), "-P", str(pipeline), "-c", "50", "-q"]
    line += ["-n", str(count), "-r", str(keys), *words]
    before = cpu_s(servers)
    subprocess.run(line, stdout=subprocess.DEVNULL, check=True)
    return (cpu_s(servers) - before) / count * 1e6


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pipeline", type=int, default=16)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--batches", type=int, default=60_000, help="pipelines per measurement")
    args = parser.parse_args()
    with cluster(args.piccolo, 2, [*ONE_SHARD, "--replicas=1"]) as nodes, redis_server() as redis:
        for servers in (nodes, [redis]):
            microseconds(servers, ["SET", KEY, "x" * 100], 64, 10 * args.keys, args.keys)
        leader, other = sorted(nodes, key=lambda node: -node.metrics()["piccolo_keys"])
        routes = {"leader": [leader, other], "forwarded": [other, leader], "redis": [redis]}
        load = (["GET", KEY], args.pipeline, args.batches * args.pipeline, args.keys)
        rounds = [
            {name: microseconds(servers, *load) for name, servers in routes.items()}
            for _ in range(args.rounds)
        ]
    for one in rounds:
        for workload, route in (("GET at the leader", "leader"), ("forwarded GET", "forwarded")):
            samples.record(workload, "piccolo", cpu_us=one[route])
            samples.record(workload, "redis", cpu_us=one["redis"])
    medians = ", ".join(f"{name} {median(one[name] for one in rounds):.2f}" for name in routes)
    print(f"us per GET at pipeline {args.pipeline}: {medians}")
    ratio = median(one["forwarded"] / one["leader"] for one in rounds)
    goals.at_most("forwarded over leader", ratio, RATIO_MAX)


if __name__ == "__main__":
    main()
