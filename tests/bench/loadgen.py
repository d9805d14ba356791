"""CPU per request and reported figures of loadgen beside redis-benchmark, on the same servers.

Both generators send the same load (50 connections, pipeline 16, one thread, 100-byte values, random
keys) to redis-server and to piccolo, which are started here on free ports. Rounds are
interleaved: what disturbs the machine disturbs both. CPU is user and system time, by getrusage of
the generator's process. Each ratio is the median of the ratios of the single rounds.

A generator that uses its whole core measures itself. So the reported figures must agree only on
loads for which the server needs more CPU than redis-benchmark.

  python3 -m tests.bench.loadgen
"""

import argparse
import csv
import json
import resource
import subprocess
from statistics import median
from typing import NamedTuple

from tests.bench.subjects import load_keys, one_shard
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.usage import cpu_s

KEY = "key:__rand_int__"
# A single word is an operation of `--ratio` and `-t`; the others are sent with `--command`.
LOADS = {
    "set": "set",
    "get": "get",
    "--command GET": f"GET {KEY}",
    "--command HSET": "HSET hash:__rand_int__ field __data__",
    "--command ZADD": "ZADD ranking __rand_int__ member:__rand_int__",
    "--command MGET of 10": "MGET" + f" {KEY}" * 10,
}


class Figures(NamedTuple):
    cpu_us: float
    server_cpu_us: float
    per_second: float
    p50_us: float


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run(args: argparse.Namespace, server: Server, *words: str) -> tuple[str, float, float]:
    """A generator's output, and its own and the server's CPU in microseconds per request."""
    flags = f"-p {server.port} -c 50 -P 16 -n {args.requests} -r {args.keys}".split()
    own, servers = children_cpu_seconds(), cpu_s([server])
    output = subprocess.check_output([words[0], *flags, *words[1:]], text=True)
    scale = 1e6 / args.requests
    return output, (children_cpu_seconds() - own) * scale, (cpu_s([server]) - servers) * scale


def loadgen(args: argparse.Namespace, server: Server, load: str, seed: int) -> Figures:
    flag = f"--command={load}" if " " in load else f"--ratio={load}=1"
    flags = [flag, f"--seed={seed}", "--format=json", "--live=never"]
    output, cpu, server_cpu = run(args, server, args.loadgen, *flags)
    report = json.loads(output)
    p50 = report["by_operation"][0]["latency_us"]["p50"]
    return Figures(cpu, server_cpu, report["operations_per_second"], p50)


def redis_benchmark(args: argparse.Namespace, server: Server, load: str) -> Figures:
    words = load.replace("__data__", "x" * 100).split() if " " in load else ["-t", load]
    output, cpu, server_cpu = run(args, server, "redis-benchmark", "--csv", "-d", "100", *words)
    [row] = csv.DictReader(output.splitlines())
    return Figures(cpu, server_cpu, float(row["rps"]), 1000 * float(row["p50_latency_ms"]))


def measure(args: argparse.Namespace, server: Server, load: str) -> tuple[Figures, ...]:
    """The medians of loadgen's figures, of redis-benchmark's, and of their ratios."""
    ours, theirs = [], []
    for turn in range(args.rounds):
        if turn % 2 == 0:
            ours.append(loadgen(args, server, load, turn))
        theirs.append(redis_benchmark(args, server, load))
        if turn % 2 == 1:
            ours.append(loadgen(args, server, load, turn))
    ratios = [
        Figures(*(a / b for a, b in zip(*pair, strict=True)))
        for pair in zip(ours, theirs, strict=True)
    ]
    return tuple(Figures(*map(median, zip(*runs, strict=True))) for runs in (ours, theirs, ratios))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--loadgen", default=LOADGEN)
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--requests", type=int, default=500_000)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--most", type=float, default=0.7, help="the goal for the highest ratio")
    args = parser.parse_args()
    print("| server, load | loadgen us | redis-benchmark us | CPU | throughput | p50 | limit |")
    print("|---|---:|---:|---:|---:|---:|---|")
    cpu_ratios, deviations = [], []
    with redis_server() as redis, one_shard(args.piccolo) as node:
        for server_name, server in (("redis-server", redis), ("piccolo", node)):
            load_keys(server, args.keys)
            for name, load in LOADS.items():
                ours, theirs, ratio = measure(args, server, load)
                limit = "server" if theirs.server_cpu_us > theirs.cpu_us else "redis-benchmark"
                print(
                    f"| {server_name}, {name} | {ours.cpu_us:.3f} | {theirs.cpu_us:.3f} "
                    f"| {ratio.cpu_us:.2f} | {ratio.per_second:.2f} | {ratio.p50_us:.2f} "
                    f"| {limit} |",
                    flush=True,
                )
                cpu_ratios.append(ratio.cpu_us)
                if limit == "server":
                    deviations.append((abs(ratio.per_second - 1), abs(ratio.p50_us - 1)))
    goals.at_most("the highest CPU ratio", max(cpu_ratios), args.most)
    for figure, column in zip(("throughput", "p50"), zip(*deviations, strict=True), strict=True):
        goals.at_most(f"{figure} differs, where the server is the limit, by", max(column), 0.1)


if __name__ == "__main__":
    main()
