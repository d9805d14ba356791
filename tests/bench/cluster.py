#!/usr/bin/env python3
"""bench_cluster.py - what a command costs a cluster whose slots have several copies.

Starts nodes on loopback, loads a million keys of 16 bytes with values of 100, and lets
redis-benchmark ask one of them, which forwards what others lead. Prints the CPU time of all nodes
together for each command, with latencies, beside one redis-server that is asked in turn.

  bench_cluster.py --piccolo target/release/piccolo [--nodes 3] [--replicas 3] [--rounds 3]

With `--piccolo` given again each build has a cluster of its own, asked in turn with the others:
what a change costs can only be seen in the same minutes.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
import urllib.request

from servers import cpu_s

KEYS = 1_000_000
MANY, FEW = 1_000_000, 100_000
WORKLOADS = [("set", 16, MANY), ("get", 16, MANY), ("set", 1, FEW), ("get", 1, FEW)]
DOORS = [("client", 0), ("peer", 1), ("admin", 2)]


def nodes(options, binary, first, folder):
    """Starts the nodes, with ports from `first` on, and waits until each is ready."""
    started = []
    for at in range(options.nodes):
        port = first + 10 * at
        start = ["--create"] if at == 0 else ["--join", f"127.0.0.1:{first + 1}"]
        address = [f"--{door}=127.0.0.1:{port + more}" for door, more in DOORS]
        words = [binary, "serve", *start, *address, f"--name=n{at}", "--shards=1"]
        words += ["--pin=off", f"--replicas={options.replicas}"]
        with open(os.path.join(folder, f"n{port}.log"), "w") as log:
            started.append(subprocess.Popen(words, stderr=log))
    until = time.time() + 60
    while not all(ready(first + 2 + 10 * at) for at in range(options.nodes)):
        if time.time() > until:
            raise SystemExit("the nodes are not ready after a minute")
        time.sleep(0.1)
    return started


def ready(port):
    try:
        return urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=1).status == 200
    except OSError:
        return False


def run(port, command, pipeline, count):
    """One run of redis-benchmark; its line of figures."""
    words = ["redis-benchmark", "-p", str(port), "-t", command, "-P", str(pipeline)]
    words += ["-n", str(count), "-r", str(KEYS), "-d", "100", "-c", "50", "--csv"]
    said = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    return said.splitlines()[-1].replace('"', "").split(",")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", required=True, action="append")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    folder = tempfile.mkdtemp()
    redis = ["redis-server", "--port", "20999", "--bind", "127.0.0.1", "--save", "", "--dir"]
    redis = subprocess.Popen([*redis, folder], stdout=subprocess.DEVNULL)
    servers = {"redis": (20999, [redis])}
    try:
        for at, binary in enumerate(options.piccolo):
            name, first = f"piccolo {at + 1}" if at else "piccolo", 21000 + 1000 * at
            servers[name] = (first, nodes(options, binary, first, folder))
        for port, _ in servers.values():
            for _ in range(4):
                run(port, "set", 64, KEYS)
        figures = {}
        for _ in range(options.rounds):
            for command, pipeline, count in WORKLOADS:
                for name, (port, processes) in servers.items():
                    before = cpu_s(processes)
                    said = run(port, command, pipeline, count)
                    spent = (cpu_s(processes) - before) / count * 1e6
                    row = (spent, float(said[1]), float(said[4]), float(said[6]))
                    figures.setdefault((command, pipeline, name), []).append(row)
        print("| workload | server | CPU us/op, all nodes | ops/s | p50 ms | p99 ms |")
        print("|---|---|---:|---:|---:|---:|")
        for (command, pipeline, name), rows in figures.items():
            us, rate, p50, p99 = (statistics.median(column) for column in zip(*rows, strict=True))
            row = f"{us:.2f} | {rate:.0f} | {p50:.2f} | {p99:.2f}"
            print(f"| {command} P{pipeline} | {name} | {row} |")
    finally:
        for _, processes in servers.values():
            for process in processes:
                process.kill()


if __name__ == "__main__":
    main()
