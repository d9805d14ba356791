"""What a command costs a cluster whose slots have several copies.

Starts nodes on loopback, loads a million keys of 16 bytes with values of 100, and lets
redis-benchmark ask one of them, which forwards what others lead. Prints the CPU time of all nodes
together for each command, with latencies, beside one redis-server that is asked in turn.

  python3 -m tests.bench.cluster [--nodes 3] [--replicas 3] [--rounds 3]

With `--piccolo` given twice each build has a cluster of its own, asked in turn with the others:
what a change costs can only be seen in the same minutes.
"""

import argparse
import contextlib
import statistics
import subprocess

from tests.bench.subjects import ONE_SHARD
from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.usage import cpu_s

KEYS = 1_000_000
MANY, FEW = 1_000_000, 100_000
WORKLOADS = [("set", 16, MANY), ("get", 16, MANY), ("set", 1, FEW), ("get", 1, FEW)]


def run(port, command, pipeline, count):
    """One run of redis-benchmark; its line of figures."""
    words = ["redis-benchmark", "-p", str(port), "-t", command, "-P", str(pipeline)]
    words += ["-n", str(count), "-r", str(KEYS), "-d", "100", "-c", "50", "--csv"]
    said = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    return said.splitlines()[-1].replace('"', "").split(",")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", action="append")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    flags = [*ONE_SHARD, f"--replicas={options.replicas}"]
    with contextlib.ExitStack() as stack:
        servers = {"redis": [stack.enter_context(redis_server())]}
        for at, program in enumerate(options.piccolo or [PICCOLO]):
            name = f"piccolo {at + 1}" if at else "piccolo"
            servers[name] = stack.enter_context(cluster(program, options.nodes, flags))
        for group in servers.values():
            for _ in range(4):
                run(group[0].port, "set", 64, KEYS)
        figures = {}
        for _ in range(options.rounds):
            for command, pipeline, count in WORKLOADS:
                for name, group in servers.items():
                    before = cpu_s(group)
                    said = run(group[0].port, command, pipeline, count)
                    spent = (cpu_s(group) - before) / count * 1e6
                    row = (spent, float(said[1]), float(said[4]), float(said[6]))
                    figures.setdefault((command, pipeline, name), []).append(row)
        print("| workload | server | CPU us/op, all nodes | ops/s | p50 ms | p99 ms |")
        print("|---|---|---:|---:|---:|---:|")
        for (command, pipeline, name), rows in figures.items():
            us, rate, p50, p99 = (statistics.median(column) for column in zip(*rows, strict=True))
            row = f"{us:.2f} | {rate:.0f} | {p50:.2f} | {p99:.2f}"
            print(f"| {command} P{pipeline} | {name} | {row} |")


if __name__ == "__main__":
    main()
