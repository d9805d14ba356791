"""CPU and latency per command of a cluster, by default with three replicas.

Starts nodes on loopback, loads a million 16-byte keys with 100-byte values, and runs
redis-benchmark against one node, which forwards commands for slots that other nodes lead. Prints
the total CPU time of all nodes per command, and latencies. One redis-server is measured in turn.

    python3 -m tests.bench.cluster [--nodes 3] [--replicas 3] [--rounds 3]

With `--piccolo` given twice, each build gets its own cluster and their runs are interleaved: two
builds are comparable only when measured within the same minutes.
"""

import argparse
import contextlib
import statistics
import subprocess

from tests.bench import samples
from tests.bench.subjects import ONE_SHARD, load_keys
from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.usage import cpu_s

# The command, the pipeline depth, and the share of --calls in one measurement.
WORKLOADS = [("get", 1, 0.1), ("set", 1, 0.1), ("get", 16, 1), ("set", 16, 1)]


def run(port, command, pipeline, count, keys):
    """Runs redis-benchmark once and returns the fields of its result line."""
    words = ["redis-benchmark", "-p", str(port), "-t", command, "-P", str(pipeline)]
    words += ["-n", str(count), "-r", str(keys), "-d", "100", "-c", "50", "--csv"]
    said = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    return said.splitlines()[-1].replace('"', "").split(",")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", action="append")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--calls", type=int, default=1_000_000, help="per round at pipeline 16")
    options = parser.parse_args()
    flags = [*ONE_SHARD, f"--replicas={options.replicas}"]
    with contextlib.ExitStack() as stack:
        servers = {"redis": [stack.enter_context(redis_server())]}
        for at, program in enumerate(options.piccolo or [PICCOLO]):
            name = f"piccolo {at + 1}" if at else "piccolo"
            servers[name] = stack.enter_context(cluster(program, options.nodes, flags))
        for group in servers.values():
            load_keys(group[0], options.keys)
        figures = {}
        for _ in range(options.rounds):
            for command, pipeline, share in WORKLOADS:
                count = int(options.calls * share)
                for name, group in servers.items():
                    before = cpu_s(group)
                    said = run(group[0].port, command, pipeline, count, options.keys)
                    spent = (cpu_s(group) - before) / count * 1e6
                    row = (spent, float(said[1]), float(said[4]), float(said[6]))
                    workload = f"{command.upper()}, pipeline {pipeline}"
                    samples.record(workload, name, cpu_us=spent, per_second=row[1])
                    figures.setdefault((command, pipeline, name), []).append(row)
        print("| workload | server | CPU us/op, all nodes | ops/s | p50 ms | p99 ms |")
        print("|---|---|---:|---:|---:|---:|")
        for (command, pipeline, name), rows in figures.items():
            us, rate, p50, p99 = (statistics.median(column) for column in zip(*rows, strict=True))
            row = f"{us:.2f} | {rate:.0f} | {p50:.2f} | {p99:.2f}"
            print(f"| {command} P{pipeline} | {name} | {row} |")


if __name__ == "__main__":
    main()
