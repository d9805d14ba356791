#!/usr/bin/env python3
"""bench_forwarded.py - what a GET costs through a node that does not have the key.

Starts two nodes with one shard and one copy of each key, puts a hundred thousand keys with values
of 100 bytes into one slot, and lets redis-benchmark ask for them at the node that has them and at
the other, in turn. Prints the CPU time of both nodes together for each GET.

  bench_forwarded.py --piccolo target/release/piccolo [--rounds 5] [--pipeline 16]
"""

import argparse
import statistics
import subprocess
import tempfile
import time
import urllib.request

import bench_cluster
from servers import cpu_s

KEYS = 100_000
# Of the two nodes, as bench_cluster starts them.
PORTS = (21000, 21010)


def ask(port, words, pipeline, count):
    """One run of redis-benchmark with a command of ours."""
    line = ["redis-benchmark", "-p", str(port), "-P", str(pipeline), "-c", "50", "-q"]
    line += ["-n", str(count), "-r", str(KEYS), *words]
    subprocess.run(line, stdout=subprocess.DEVNULL, check=True)


def settled():
    """Waits until nothing moves: both nodes have had their slots for a while."""
    until = time.time() + 60
    while time.time() < until:
        text = urllib.request.urlopen("http://127.0.0.1:21002/metrics", timeout=2).read().decode()
        led = [line for line in text.splitlines() if line.startswith("piccolo_slots_led")]
        if led and abs(float(led[0].rsplit(" ", 1)[1]) - 8192) < 900:
            return
        time.sleep(0.2)
    raise SystemExit("the slots are not shared out after a minute")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", required=True)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--pipeline", type=int, default=16)
    options = parser.parse_args()
    options.nodes, options.replicas = 2, 1
    processes = bench_cluster.nodes(options, options.piccolo, 21000, tempfile.mkdtemp())
    try:
        settled()
        time.sleep(2)
        key = "{tag}:__rand_int__"
        ask(PORTS[0], ["SET", key, "x" * 100], 64, 10 * KEYS)
        spent = {port: [] for port in PORTS}
        count = 60_000 * options.pipeline
        for _ in range(options.rounds):
            for port, runs in spent.items():
                before = cpu_s(processes)
                ask(port, ["GET", key], options.pipeline, count)
                runs.append((cpu_s(processes) - before) / count * 1e6)
        local, other = sorted(spent.values(), key=statistics.median)
        ratios = [far / near for near, far in zip(local, other, strict=True)]
        print(
            f"GET P{options.pipeline}, us of both nodes: at the node with the key"
            f" {statistics.median(local):.2f}, through the other {statistics.median(other):.2f};"
            f" {statistics.median(ratios):.2f} times ({min(ratios):.2f} to {max(ratios):.2f})"
        )
    finally:
        for process in processes:
            process.kill()


if __name__ == "__main__":
    main()
