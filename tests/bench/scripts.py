"""CPU of EVALSHA with one GET, beside redis-server in the same run.

One shard, 50 connections of redis-benchmark, values of 100 bytes. The ratio is the median of those
of the rounds, in each of which both servers are measured.

  python3 -m tests.bench.scripts [--rounds 5] [--keys 1000000]
"""

import argparse
from statistics import median

from tests.bench import samples
from tests.bench.subjects import load_keys, one_shard
from tests.harness import goals
from tests.harness.nodes import redis_server
from tests.harness.project import PICCOLO
from tests.harness.usage import microseconds

SCRIPT = "return redis.call('get', KEYS[1])"
# By pipeline: the share of --calls in one measurement, and the goal.
WORKLOADS = {1: (0.25, 0.90), 16: (1, 0.60)}


def prepare(server, keys):
    """Returns the name of the script."""
    load_keys(server, keys)
    client = server.connect()
    name = client.call("SCRIPT", "LOAD", SCRIPT).decode()
    assert len(client.call("EVALSHA", name, 1, f"key:{keys - 1:012}")) == 100
    return name


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--calls", type=int, default=400_000, help="per round at pipeline 16")
    args = parser.parse_args()
    with one_shard(args.piccolo) as node, redis_server() as redis:
        servers = [node, redis]
        [name] = {prepare(server, args.keys) for server in servers}
        for pipeline, (share, goal) in WORKLOADS.items():
            calls = int(args.calls * share)
            load = f"-P {pipeline} -r {args.keys} EVALSHA {name} 1 key:__rand_int__"
            rounds = [
                [microseconds(one, calls, load) for one in servers] for _ in range(args.rounds)
            ]
            for ours, theirs in rounds:
                samples.record(f"EVALSHA, pipeline {pipeline}", "piccolo", cpu_us=ours)
                samples.record(f"EVALSHA, pipeline {pipeline}", "redis", cpu_us=theirs)
            ours, theirs = map(median, zip(*rounds, strict=True))
            what = f"pipeline {pipeline}: {ours:.2f} us beside {theirs:.2f} us of redis-server"
            goals.at_most(what, median(one / other for one, other in rounds), goal)


if __name__ == "__main__":
    main()
