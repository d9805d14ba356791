"""CPU per request of loadgen beside redis-benchmark, against the same servers.

Both generators send the same load (50 connections, pipeline 16, one thread, 100-byte values, random
keys) to redis-server and to piccolo, which are started here on free ports. Rounds are
interleaved: what disturbs the machine disturbs both. For each server and operation it prints the
medians of user and system microseconds per request, by getrusage of the generator's process, and
the ratio as the median of the ratios of the single rounds.

  python3 -m tests.bench.loadgen
"""

import argparse
import os
import statistics
import subprocess

from tests.bench.subjects import one_shard
from tests.harness import goals
from tests.harness.nodes import redis_server
from tests.harness.project import LOADGEN, PICCOLO

CLIENTS = ["-c", "50", "-P", "16"]


def cost(command, requests):
    """User and system microseconds per request, of one run to its end."""
    null = subprocess.DEVNULL
    process = subprocess.Popen(command, stdout=null, stderr=subprocess.PIPE)
    told = process.stderr.read().decode()
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        raise SystemExit(f"{' '.join(map(str, command))}: {told}")
    return (usage.ru_utime + usage.ru_stime) * 1e6 / requests


def generators(args, port, op):
    many, keys = str(args.requests), str(args.keys)
    ours = [args.loadgen, "run", f"resp://127.0.0.1:{port}", *CLIENTS, "--requests", many]
    ours += ["--keys", keys, "--value-size", "100", "--ratio", f"{op}=1"]
    theirs = ["redis-benchmark", "-p", str(port), *CLIENTS, "-n", many, "-r", keys, "-d", "100"]
    return {"loadgen": ours, "redis-benchmark": [*theirs, "-t", op, "-q"]}


def measure(args, name, port):
    worst = 0
    for op in ("set", "get"):
        commands = generators(args, port, op)
        costs = {one: [] for one in commands}
        for turn in range(args.rounds):
            for one in sorted(commands, reverse=turn % 2 == 1):
                costs[one].append(cost(commands[one], args.requests))
        ours, theirs = costs["loadgen"], costs["redis-benchmark"]
        ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
        ratio = statistics.median(ratios)
        print(
            f"| {name}, {op} | {statistics.median(ours):.3f} | {statistics.median(theirs):.3f} "
            f"| {ratio:.2f} | {min(ratios):.2f}..{max(ratios):.2f} |",
            flush=True,
        )
        worst = max(worst, ratio)
    return worst


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--loadgen", default=LOADGEN)
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--requests", type=int, default=1_000_000)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--most", type=float, default=0.7, help="the goal for the highest ratio")
    args = parser.parse_args()
    print("| server, operation | loadgen us | redis-benchmark us | ratio | single rounds |")
    print("|---|---:|---:|---:|---:|")
    with redis_server() as redis:
        worst = measure(args, "redis-server", redis.port)
    with one_shard(args.piccolo) as node:
        worst = max(worst, measure(args, "piccolo", node.port))
    goals.at_most("the highest ratio", worst, args.most)


if __name__ == "__main__":
    main()
