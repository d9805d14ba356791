#!/usr/bin/env python3
"""bench_moves.py - a fourth node comes and goes, and what clients see of it.

Starts three nodes on loopback, loads a million keys with values of 100 bytes, and lets `loadgen`
ask the first of them at a fixed rate. Then a fourth one joins, and leaves again (`piccolo leave`).
Prints how long each took until all is in place, and how long slots moved; what a moved key cost all
nodes together beyond the load; how many copies moved, against the fewest possible; errors; and the
longest waits of clients, beside those of the same load while nothing moved; and for how long the
host had the processors of this machine meanwhile, which clients feel, too.

  bench_moves.py --piccolo target/release/piccolo --loadgen target/release/loadgen [--replicas 1]
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
import urllib.request

from bench_cluster import ready
from servers import cpu_s

SLOTS = 16384
FIRST = 21000


def serve(options, at, folder):
    """Starts the node of this number."""
    port = FIRST + 10 * at
    words = [options.piccolo, "serve", f"--name=n{at}", "--shards=1", "--pin=off"]
    words += [f"--replicas={options.replicas}"]
    words += ["--create"] if at == 0 else ["--join", f"127.0.0.1:{FIRST + 1}"]
    doors = enumerate(["client", "peer", "admin"])
    words += [f"--{door}=127.0.0.1:{port + more}" for more, door in doors]
    return subprocess.Popen(words, stderr=open(f"{folder}/n{at}.log", "w"))


def ask(at, path):
    url = f"http://127.0.0.1:{FIRST + 10 * at + 2}{path}"
    with urllib.request.urlopen(url, timeout=2) as told:
        return told.read().decode()


def moving(nodes):
    """Slots on the move, of all nodes that answer."""
    count = 0
    for at in nodes:
        try:
            shards = json.loads(ask(at, "/v1/node"))["shards"]
        except OSError:
            continue
        count += sum(shard["moving"] for shard in shards)
    return count


def sent(nodes):
    """Slots sent as a whole so far."""
    lines = [line for at in nodes for line in ask(at, "/metrics").splitlines()]
    total = [line for line in lines if line.startswith("piccolo_migration_snapshots_total")]
    return sum(float(line.split()[-1]) for line in total)


def stolen_ms():
    """Time for which the host gave this machine's processors to others, since it started."""
    with open("/proc/stat") as stat:
        return int(stat.readline().split()[8]) * 1000 // os.sysconf("SC_CLK_TCK")


def load(options, seconds):
    """Clients at the first node, at a fixed rate."""
    words = [options.loadgen, "run", f"resp://127.0.0.1:{FIRST}", "--keys", str(options.keys)]
    words += ["--rate", str(options.rate), "--duration", f"{seconds}s", "--format", "json"]
    words += ["-c", "20", "--ratio", "get=1,set=1"]
    return subprocess.Popen(words, stdout=subprocess.PIPE, text=True)


def waits(clients):
    """What clients were told: errors, and their longest waits in milliseconds."""
    told = json.loads(clients.communicate()[0])
    latencies = [each["latency_us"] for each in told["by_operation"]]
    p999, longest = (max(each[of] for each in latencies) / 1000 for of in ("p99_9", "max"))
    return told["errors"]["total"], p999, longest


def until(what, holds):
    end = time.time() + 120
    while not holds():
        if time.time() > end:
            raise SystemExit(f"{what}: not within two minutes")
        time.sleep(0.01)


def change(options, name, nodes, begin, done, idle):
    """Lets something change under load, and prints its row."""
    clients, stolen = load(options, options.seconds), stolen_ms()
    time.sleep(2)
    # Of each process as last seen: one that leaves ends.
    spent = {process: cpu_s([process]) for process in nodes.values()}
    at_first = sum(spent.values())
    before, began = sent([0, 1, 2]), time.time()
    newcomer = begin()
    if newcomer:
        spent[newcomer] = 0
    first, last = None, None
    while not done() or last is None or time.time() - last < 0.3:
        if moving(range(4)) > 0:
            first, last = first or time.time(), time.time()
        if time.time() - began > options.seconds - 3:
            raise SystemExit(f"{name}: not done within {options.seconds - 3} s")
        for process in spent:
            if process.poll() is None:
                spent[process] = cpu_s([process])
        time.sleep(0.1)
    took = last - began
    cost = sum(spent.values()) - at_first - idle * (time.time() - began)
    moved = sent([0, 1, 2]) - before
    errors, p999, longest = waits(clients)
    figures = " | "
    if newcomer:
        # Who leaves takes its counts along.
        fewest = SLOTS * options.replicas / 4
        each = cost / (moved * options.keys / SLOTS) * 1e6
        figures = f"{each:.1f} | {moved / fewest:.2f}"
    print(
        f"| {name} | {took:.1f} | {last - first:.1f} | {figures} | {errors} "
        f"| {p999:.1f} | {longest:.0f} | {stolen_ms() - stolen} |",
        flush=True,
    )
    return newcomer


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", required=True)
    parser.add_argument("--loadgen", required=True)
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=2000)
    parser.add_argument("--seconds", type=int, default=25)
    options = parser.parse_args()
    folder = tempfile.mkdtemp()
    nodes = {at: serve(options, at, folder) for at in range(3)}
    try:
        until("three nodes", lambda: all(ready(FIRST + 10 * at + 2) for at in range(3)))
        words = [options.loadgen, "load", f"resp://127.0.0.1:{FIRST}"]
        words += ["--keys", str(options.keys)]
        subprocess.run(words, check=True, stdout=subprocess.DEVNULL)
        print(
            "| what | s until in place | of which moving | us/key moved | moved/fewest | errors "
            "| p99.9 ms | longest ms | stolen ms |\n|---" + 8 * "|---:" + "|"
        )
        clients, spent, began = load(options, 10), cpu_s(nodes.values()), time.time()
        stolen = stolen_ms()
        errors, p999, longest = waits(clients)
        idle = (cpu_s(nodes.values()) - spent) / (time.time() - began)
        print(
            f"| nothing | | | | | {errors} | {p999:.1f} | {longest:.0f} | {stolen_ms() - stolen} |",
            flush=True,
        )
        nodes[3] = change(
            options,
            "a fourth node joins",
            nodes,
            lambda: serve(options, 3, folder),
            lambda: ready(FIRST + 32),
            idle,
        )
        leave = [options.piccolo, "leave", "--admin", f"127.0.0.1:{FIRST + 32}"]
        change(
            options,
            "it leaves",
            nodes,
            lambda: subprocess.Popen(leave, stdout=subprocess.DEVNULL) and None,
            lambda: nodes[3].poll() is not None,
            idle,
        )
    finally:
        for process in nodes.values():
            process.kill()


if __name__ == "__main__":
    main()
