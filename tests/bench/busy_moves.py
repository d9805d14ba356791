"""What a join and a leave cost the clients of a busy cluster, beside a Valkey Cluster.

Three nodes with spread leaders hold keys with 100-byte values, and so do three Valkey primaries
with two replicas each. Cluster clients of `loadgen` send GETs and SETs to both at the same rate, a
share of the slower cluster's highest. The loop is open, so latencies include the time in the
clients' queues. Each round starts new clusters. A fourth node joins, or a fourth primary with two
replicas, which gets its slots from `valkey-cli --cluster rebalance`. In the first round, another
Piccolo node then leaves.

Prints the duration of each change, the p99 of its worst second, its longest request and its errors.
With `--percent 0` the clusters are idle.

  python3 -m tests.bench.busy_moves [--percent 40] [--rounds 3]
"""

import argparse
import contextlib
import csv
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.bench import samples, valkey_cluster
from tests.bench.elastic import await_balance
from tests.bench.subjects import ONE_SHARD, SPREAD_FLAG
from tests.bench.valkey_cluster import SLOTS, Member
from tests.harness.nodes import (
    DEFAULT_REPLICAS,
    Node,
    Server,
    cluster,
    joining,
    redis_cluster,
    redis_cluster_node,
)
from tests.harness.project import LOADGEN, PICCOLO, REDIS_SERVER

NODES = 3
# The queues that a change has caused count toward it for this long.
RECOVERY_SECONDS = 2
CALM, JOIN, LEAVE = "no change", "a fourth node joins", "another node leaves"

Row = Mapping[str, str]
Figures = dict[str, float]
Changes = dict[str, Callable[[], None]]


class Load:
    """Cluster clients of one cluster."""

    def __init__(self, port: int, keys: int, folder: Path) -> None:
        self._flags = [f"resp+cluster://127.0.0.1:{port}", f"--keys={keys}"]
        self._series = folder / f"{port}.csv"

    def write_keys(self) -> None:
        command = [str(LOADGEN), "load", *self._flags, "--connections=4", "--pipeline=256"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def highest_rate(self, seconds: int) -> int:
        subprocess.run(self._run(f"--duration={seconds}s"), check=True, stdout=subprocess.DEVNULL)
        return sum(int(row["operations"]) for row in self.seconds()) // seconds

    @contextlib.contextmanager
    def open_loop(self, rate: int) -> Iterator[None]:
        self._series.write_text("")
        if rate == 0:
            yield
            return
        command = self._run(f"--rate={rate}", "--duration=60m")
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as clients:
            try:
                time.sleep(RECOVERY_SECONDS)
                yield
                if clients.poll() is not None:
                    raise SystemExit("loadgen has ended early")
            finally:
                # A shell's background job would ignore SIGINT.
                clients.kill()

    def seconds(self) -> list[Row]:
        """The last run's time series, since an interrupted run prints no report."""
        return list(csv.DictReader(self._series.read_text().splitlines()))

    def _run(self, *flags: str) -> list[str]:
        command = [str(LOADGEN), "run", *self._flags, "--ratio=get=1,set=1", "--connections=50"]
        return [*command, "--no-events", f"--series={self._series}", *flags]


def figures_between(series: Sequence[Row], began: float, ended: float) -> Figures:
    """Of the seconds that overlap a change and its recovery. The times are in Unix seconds."""
    rows = [it for it in series if began - 1 < float(it["unix_seconds"]) < ended + RECOVERY_SECONDS]
    p99, longest = (
        max((int(row[key] or 0) for row in rows), default=0) / 1000 for key in ("p99_us", "max_us")
    )
    errors = sum(int(row["errors"]) for row in rows)
    return {"seconds": ended - began, "p99_ms": p99, "max_ms": longest, "errors": errors}


def measure(load: Load, rate: int, changes: Changes) -> dict[str, Figures]:
    results = {}
    with load.open_loop(rate):
        for name, change in changes.items():
            began = time.time()
            change()
            ended = time.time()
            # The series gets each second only when that has ended.
            time.sleep(RECOVERY_SECONDS + 1.1)
            results[name] = {"per_second": rate, **figures_between(load.seconds(), began, ended)}
    return results


def measure_piccolo(
    nodes: Sequence[Node], load: Load, rate: int, before: Changes, after: Changes
) -> dict[str, Figures]:
    with contextlib.ExitStack() as stack:
        held: list[float] = []

        def join() -> None:
            newcomer = stack.enter_context(joining(nodes[0]))
            await_balance([*nodes, newcomer])
            held.append(newcomer.metrics()["piccolo_slots_held"])

        results = measure(load, rate, before | {JOIN: join} | after)
    results[JOIN]["moved_percent"] = 100 * held[0] / (SLOTS * DEFAULT_REPLICAS)
    return results


def measure_valkey(
    args: argparse.Namespace, servers: Sequence[Server], load: Load, rate: int, before: Changes
) -> dict[str, Figures]:
    with contextlib.ExitStack() as stack:
        new = [
            stack.enter_context(redis_cluster_node(args.valkey)) for _ in range(DEFAULT_REPLICAS)
        ]
        old, shard = ([Member(server.port) for server in group] for group in (servers, new))

        def join() -> None:
            valkey_cluster.add([shard], old)
            valkey_cluster.rebalance(args.valkey, old[0], args.rebalance_seconds)

        results = measure(load, rate, before | {JOIN: join})
        # loadgen counts an ASK as an error, but other cluster clients would follow it.
        errors = results[JOIN]["errors"] - valkey_cluster.ask_redirects(old + shard)
        moved = 100 * shard[0].slot_count() / SLOTS
    results[JOIN] |= {"errors": max(0, errors), "moved_percent": moved}
    return results


def report(server: str, results: Mapping[str, Figures]) -> None:
    for name, figures in results.items():
        samples.record(name, server, **figures)
        text = ", ".join(f"{key} {round(value, 1)}" for key, value in figures.items())
        print(f"{name} ({server}): {text}", flush=True)


def leave(piccolo: str, node: Node) -> None:
    command = [piccolo, "leave", f"--admin=127.0.0.1:{node.ports['admin']}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def run_round(args: argparse.Namespace, folder: Path, rate: int | None) -> int:
    """The first round gets no rate. It finds one, and returns it."""
    is_first = rate is None
    with cluster(args.piccolo, NODES, [*ONE_SHARD, SPREAD_FLAG]) as nodes:
        ours = Load(nodes[0].ports["cluster-client"], args.keys, folder)
        calm: Changes = {CALM: lambda: time.sleep(args.seconds)} if is_first else {}
        with redis_cluster(NODES, DEFAULT_REPLICAS - 1, args.valkey) as servers:
            theirs = Load(servers[0].port, args.keys, folder)
            ours.write_keys()
            theirs.write_keys()
            if rate is None:
                highest = min(load.highest_rate(args.seconds) for load in (ours, theirs))
                rate = highest * args.percent // 100
            report("redis", measure_valkey(args, servers, theirs, rate, calm))
        after: Changes = {LEAVE: lambda: leave(args.piccolo, nodes[-1])} if is_first else {}
        report("piccolo", measure_piccolo(nodes, ours, rate, calm, after))
    return rate


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--valkey", default=REDIS_SERVER)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--percent", type=int, default=40, help="of the lower highest rate")
    parser.add_argument("--seconds", type=int, default=3, help="of each run without a change")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rebalance-seconds", type=int, default=15, help="of Valkey, at most")
    args = parser.parse_args()
    rate = None
    with tempfile.TemporaryDirectory() as folder:
        for _ in range(args.rounds):
            rate = run_round(args, Path(folder), rate)


if __name__ == "__main__":
    main()
