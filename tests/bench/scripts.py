#!/usr/bin/env python3
"""CPU of EVALSHA with one GET, beside redis-server in the same run.

One shard, 50 connections of redis-benchmark, values of 100 bytes. The ratio is the median of those
of the rounds, in each of which both servers are measured.

  bench_scripts.py --piccolo target/release/piccolo [--rounds 5] [--keys 1000000]
"""

import argparse
from statistics import median

from goals import Goals
from nodes import cluster, redis_server
from resp import Client
from servers import microseconds

SCRIPT = "return redis.call('get', KEYS[1])"
VALUE = b"v" * 100
LOT = 1000
# By pipeline: calls of one measurement, and the goal.
WORKLOADS = {16: (400_000, 0.60), 1: (100_000, 0.90)}


def prepare(port, keys):
    """Returns the name of the script."""
    client = Client(port)
    for first in range(0, keys, LOT):
        client.call_all([("SET", f"key:{key:012}", VALUE) for key in range(first, first + LOT)])
    name = client.call("SCRIPT", "LOAD", SCRIPT).decode()
    assert client.call("EVALSHA", name, 1, f"key:{0:012}") == VALUE
    return name


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default="target/release/piccolo")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keys", type=int, default=1_000_000)
    args, goals = parser.parse_args(), Goals()
    with cluster(args.piccolo, 1, ["--shards=1", "--pin=off"]) as [node], redis_server() as redis:
        servers = [(node.process, node.ports["client"]), redis]
        [name] = {prepare(port, args.keys) for _, port in servers}
        for pipeline, (calls, goal) in WORKLOADS.items():
            load = f"-P {pipeline} -r {args.keys} EVALSHA {name} 1 key:__rand_int__"
            rounds = [
                [microseconds(one, calls, load) for one in servers] for _ in range(args.rounds)
            ]
            ours, theirs = map(median, zip(*rounds, strict=True))
            what = f"pipeline {pipeline}: {ours:.2f} us beside {theirs:.2f} us of redis-server"
            goals.at_most(what, median(one / other for one, other in rounds), goal)
    goals.end()


if __name__ == "__main__":
    main()
