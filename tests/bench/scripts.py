"""CPU of EVALSHA with one GET, beside redis-server in the same run.

One shard, 50 connections of redis-benchmark, values of 100 bytes. The ratio is the median of those
of the rounds, in each of which both servers are measured.

  python3 -m tests.bench.scripts [--rounds 5] [--keys 1000000]
"""

import argparse
from statistics import median

from tests.bench.subjects import one_shard
from tests.harness import goals
from tests.harness.nodes import redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import Client
from tests.harness.usage import microseconds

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
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    with one_shard(args.piccolo) as node, redis_server() as redis:
        servers = [node, redis]
        [name] = {prepare(server.port, args.keys) for server in servers}
        for pipeline, (calls, goal) in WORKLOADS.items():
            load = f"-P {pipeline} -r {args.keys} EVALSHA {name} 1 key:__rand_int__"
            rounds = [
                [microseconds(one, calls, load) for one in servers] for _ in range(args.rounds)
            ]
            ours, theirs = map(median, zip(*rounds, strict=True))
            what = f"pipeline {pipeline}: {ours:.2f} us beside {theirs:.2f} us of redis-server"
            goals.at_most(what, median(one / other for one, other in rounds), goal)


if __name__ == "__main__":
    main()
