"""Rebalancing under load: a fourth node joins and leaves.

Starts three nodes on loopback, loads a million keys with 100-byte values, and runs `loadgen`
against the first node at a fixed rate. Then a fourth node joins, and leaves (`piccolo leave`).
Prints for each step: the time until rebalancing finished, and how much of it slots were migrating;
the CPU of all nodes per migrated key, beyond the load's; the replicas migrated relative to the
minimum; errors; tail latencies, next to those of the same load without migration; and CPU steal
time, which affects clients too.

  python3 -m tests.bench.moves [--replicas 1]
"""

import argparse
import contextlib
import json
import subprocess
import time

from tests.bench import samples
from tests.bench.subjects import ONE_SHARD, load_keys
from tests.harness.nodes import cluster, joining
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.usage import cpu_s, stolen_s

SLOTS = 16384
# The heading and the decimals of each figure.
COLUMNS = {
    "seconds": ("s until in place", 1),
    "migrating_seconds": ("of which migrating", 1),
    "cpu_us": ("us/key migrated", 1),
    "over_minimum": ("migrated/minimum", 2),
    "errors": ("errors", 0),
    "p99_9_ms": ("p99.9 ms", 1),
    "max_ms": ("longest ms", 0),
    "stolen_ms": ("stolen ms", 0),
}


def moving(nodes):
    """The number of migrating slots, summed over all reachable nodes."""
    count = 0
    for node in nodes:
        with contextlib.suppress(OSError):
            status, body = node.admin("/v1/node")
            if status == 200:
                count += sum(shard["moving"] for shard in json.loads(body)["shards"])
    return count


def sent(nodes):
    """The number of snapshots sent so far."""
    series = [one for node in nodes for one in node.metrics().items()]
    return sum(n for name, n in series if name.startswith("piccolo_migration_snapshots_total"))


def load(options, node, seconds):
    """Starts loadgen against this node, at a fixed rate."""
    words = [LOADGEN, "run", f"resp://127.0.0.1:{node.port}", "--keys", str(options.keys)]
    words += ["--rate", str(options.rate), "--duration", f"{seconds}s", "--format", "json"]
    words += ["-c", "20", "--ratio", "get=1,set=1", "--no-events"]
    return subprocess.Popen(words, stdout=subprocess.PIPE, text=True)


def waits(clients):
    """Waits for loadgen. Returns its errors, and its p99.9 and maximum latency in milliseconds."""
    told = json.loads(clients.communicate()[0])
    latencies = [each["latency_us"] for each in told["by_operation"]]
    p999, longest = (max(each[of] for each in latencies) / 1000 for of in ("p99_9", "max"))
    return {"errors": told["errors"]["total"], "p99_9_ms": p999, "max_ms": longest}


def row(name, **figures):
    samples.record(name, "piccolo", **figures)
    cells = (
        f"{figures[key]:.{decimals}f}" if key in figures else ""
        for key, (_, decimals) in COLUMNS.items()
    )
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def change(options, name, nodes, begin, done, idle):
    """Makes one membership change under load, and prints its row."""
    clients, stolen = load(options, nodes[0], options.seconds), stolen_s()
    time.sleep(2)
    # The last CPU time seen for each process, since a node that leaves exits.
    spent = {node: cpu_s([node]) for node in nodes}
    at_first = sum(spent.values())
    before, began = sent(nodes[:3]), time.time()
    newcomer = begin()
    if newcomer:
        spent[newcomer] = 0
    first, last = None, None
    while not done() or last is None or time.time() - last < 0.3:
        if moving(spent) > 0:
            first, last = first or time.time(), time.time()
        if time.time() - began > options.seconds - 3:
            raise SystemExit(f"{name}: not done within {options.seconds - 3} s")
        for node in spent:
            if node.process.poll() is None:
                spent[node] = cpu_s([node])
        time.sleep(0.1)
    cost = sum(spent.values()) - at_first - idle * (time.time() - began)
    moved = sent(nodes[:3]) - before
    figures = {"seconds": last - began, "migrating_seconds": last - first, **waits(clients)}
    if newcomer:
        # Only for a join: the counters of a node that leaves are lost with it.
        figures["cpu_us"] = cost / (moved * options.keys / SLOTS) * 1e6
        figures["over_minimum"] = moved / newcomer.metrics()["piccolo_slots_held"]
    row(name, **figures, stolen_ms=1000 * (stolen_s() - stolen))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=2000)
    parser.add_argument("--seconds", type=int, default=25)
    options = parser.parse_args()
    # Otherwise the leaders would gather on the first node during a measurement.
    flags = [*ONE_SHARD, f"--replicas={options.replicas}", "--leader-placement=spread"]
    with cluster(options.piccolo, 3, flags) as nodes, contextlib.ExitStack() as stack:

        def join():
            nodes.append(stack.enter_context(joining(nodes[0])))
            return nodes[3]

        def has_left():
            return nodes[3].process.poll() is not None

        def leave():
            command = [options.piccolo, "leave", f"--admin=127.0.0.1:{nodes[3].ports['admin']}"]
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
            stack.callback(process.kill)

        load_keys(nodes[0], options.keys)
        print(f"| what | {' | '.join(heading for heading, _ in COLUMNS.values())} |")
        print("|---|" + len(COLUMNS) * "---:|")
        clients, spent, began = load(options, nodes[0], 10), cpu_s(nodes), time.time()
        stolen = stolen_s()
        figures = waits(clients)
        idle = (cpu_s(nodes) - spent) / (time.time() - began)
        row("no change", **figures, stolen_ms=1000 * (stolen_s() - stolen))
        change(options, "a fourth node joins", nodes, join, lambda: nodes[3].is_ready(), idle)
        change(options, "it leaves", nodes, leave, has_left, idle)


if __name__ == "__main__":
    main()
