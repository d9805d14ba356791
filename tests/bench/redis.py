"""CPU per operation of one node, compared with redis-server and with a bare server.

Runs peers.py (get and set at pipeline 1, 16 and 64; 100-byte values; 50 connections) with
piccolo on one shard, redis-server, and if given the floor server, in rotation. For each workload
it prints the medians of the server's CPU microseconds per operation, and the ratio of piccolo to
redis-server as the median of the ratios of the single rounds: what disturbs the machine in one
round disturbs both sides of that round's ratio.

  python3 -m tests.bench.redis --floor target/release/examples/floor
  python3 -m tests.bench.redis --released PATH --rounds 7
"""

import argparse
import contextlib
import statistics
import tempfile
from pathlib import Path

from tests.bench.subjects import one_shard, run_peers
from tests.harness import goals
from tests.harness.nodes import Server, redis_server, running
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO

WORKLOADS = "get/1,set/1,get/16,set/16,get/64,set/64"
# By pipeline depth: the maximum CPU ratio to redis-server.
GOALS = {1: 0.80, 16: 0.30, 64: 0.20}


def start_servers(args, stack, folder):
    """Each server by its name in the table."""
    servers = {"piccolo": stack.enter_context(one_shard(args.piccolo, "--replicas=1"))}
    if args.released:
        servers["released"] = stack.enter_context(one_shard(args.released, "--replicas=1"))
    else:
        servers["redis"] = stack.enter_context(redis_server())
    if args.floor:
        [port] = stack.enter_context(reserved_ports(1))
        floor = Server("floor", [args.floor, f"127.0.0.1:{port}"], port, folder)
        servers["floor"] = stack.enter_context(running(floor))
    return servers


def report(runs, other):
    """Prints one row per workload: medians by server, and the median of the ratios by round."""
    cost = {(r["op"], r["pipe"], r["round"], r["server"]): r["srv_us"] for r in runs}
    names = sorted({r["server"] for r in runs}, key=["piccolo", other, "floor"].index)
    heads = ["workload", *(f"{name} us/op" for name in names), f"piccolo/{other}"]
    rows = ["| " + " | ".join(heads) + " |"]
    rows.append("|---|" + "---:|" * (len(names) + 1))
    results = []
    for workload in WORKLOADS.split(","):
        op, pipe = workload.split("/")
        rounds = sorted({key[2] for key in cost if key[:2] == (op, int(pipe))})
        by_name = {n: [cost[op, int(pipe), r, n] for r in rounds] for n in names}
        ratios = [a / b for a, b in zip(by_name["piccolo"], by_name[other], strict=True)]
        medians = [f"{statistics.median(by_name[name]):.2f}" for name in names]
        cells = [f"{op}, pipeline {pipe}", *medians, f"{statistics.median(ratios):.2f}"]
        rows.append("| " + " | ".join(cells) + " |")
        results.append((cells[0], statistics.median(ratios), GOALS[int(pipe)]))
    print(*rows, sep="\n")
    if other == "redis":
        for result in results:
            goals.at_most(*result)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--floor", default="", help="the floor server, to stand beside them")
    parser.add_argument("--released", help="an earlier piccolo, in place of redis-server")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--secs", type=float, default=3, help="seconds of one measurement")
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        servers = start_servers(args, stack, Path(folder))
        flags = [f"--rounds={args.rounds}", f"--secs={args.secs}", f"--keys={args.keys}"]
        runs = run_peers(servers, f"--workloads={WORKLOADS}", *flags)
    wrong = [r for r in runs if r["errs"]]
    if wrong:
        raise SystemExit(f"error replies in {len(wrong)} runs, the first: {wrong[0]}")
    report(runs, "released" if args.released else "redis")


if __name__ == "__main__":
    main()
