"""What a join and a leave cost the clients of a busy cluster.

Three nodes with spread leaders hold keys with 100-byte values. `loadgen` finds the highest rate of
GETs and SETs through the first node, and then sends a share of it in an open loop, so latencies
include the time in the clients' queues. A fourth node joins, and then the third leaves. Prints the
duration of each change, the p99 of its worst second, and its longest request. With `--percent 0`
the cluster is idle.

  python3 -m tests.bench.busy_moves [--percent 50]
"""

import argparse
import contextlib
import csv
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tests.bench import samples
from tests.bench.elastic import await_balance
from tests.bench.subjects import ONE_SHARD, SPREAD_FLAG, load_keys
from tests.harness.nodes import Node, cluster, joining
from tests.harness.project import LOADGEN, PICCOLO

# The queues that a change has caused count toward it for this long.
RECOVERY_SECONDS = 3

# A name, with its start and end in Unix seconds.
Phase = tuple[str, float, float]


def loadgen(node: Node, keys: int, *flags: str) -> list[str]:
    words = [str(LOADGEN), "run", f"127.0.0.1:{node.port}", f"--keys={keys}"]
    return [*words, "--ratio=get=1,set=1", "--connections=50", *flags]


def read_series(path: Path) -> list[dict[str, str]]:
    """The seconds in which requests were answered."""
    return [row for row in csv.DictReader(path.read_text().splitlines()) if row["p99_us"]]


def highest_rate(node: Node, keys: int, seconds: int, series: Path) -> int:
    command = loadgen(node, keys, f"--duration={seconds}s", f"--series={series}")
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return sum(int(row["operations"]) for row in read_series(series)) // seconds


@contextlib.contextmanager
def open_loop(node: Node, keys: int, rate: int, series: Path) -> Iterator[None]:
    """Sends requests during the block, and fails if any gets an error."""
    if rate == 0:
        series.write_text("")
        yield
        return
    command = loadgen(node, keys, f"--rate={rate}", "--duration=60m", f"--series={series}")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as clients:
        try:
            time.sleep(RECOVERY_SECONDS)
            yield
        finally:
            clients.send_signal(signal.SIGINT)
    # An interrupted run prints no report.
    if errors := sum(int(row["errors"]) for row in csv.DictReader(series.read_text().splitlines())):
        raise SystemExit(f"the clients got {errors} errors")


@contextlib.contextmanager
def timed(name: str, phases: list[Phase]) -> Iterator[None]:
    began = time.time()
    yield
    phases.append((name, began, time.time()))
    time.sleep(RECOVERY_SECONDS + 1)


def report(phase: Phase, rate: int, series: list[dict[str, str]]) -> None:
    name, began, ended = phase
    rows = [it for it in series if began <= float(it["unix_seconds"]) < ended + RECOVERY_SECONDS]
    p99, longest = (
        max((int(row[key]) for row in rows), default=0) / 1000 for key in ("p99_us", "max_us")
    )
    seconds = ended - began
    samples.record(name, "piccolo", per_second=rate, seconds=seconds, p99_ms=p99, max_ms=longest)
    print(f"| {name} | {rate} | {seconds:.1f} | {p99:.0f} | {longest:.0f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--percent", type=int, default=50, help="of the highest rate")
    parser.add_argument("--seconds", type=int, default=5, help="of each run without a change")
    args = parser.parse_args()
    phases: list[Phase] = []
    with contextlib.ExitStack() as stack:
        series = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "series.csv"
        nodes = stack.enter_context(cluster(args.piccolo, 3, [*ONE_SHARD, SPREAD_FLAG]))
        load_keys(nodes[0], args.keys)
        rate = highest_rate(nodes[0], args.keys, args.seconds, series) * args.percent // 100
        with open_loop(nodes[0], args.keys, rate, series):
            with timed("no change", phases):
                time.sleep(args.seconds)
            with timed("a fourth node joins", phases):
                await_balance([*nodes, stack.enter_context(joining(nodes[0]))])
            with timed("another node leaves", phases):
                leave = [args.piccolo, "leave", f"--admin=127.0.0.1:{nodes[2].ports['admin']}"]
                subprocess.run(leave, check=True, stdout=subprocess.DEVNULL)
        print("| change | requests/s | s | p99 of the worst second, ms | longest, ms |")
        print("|---|---:|---:|---:|---:|")
        for phase in phases:
            report(phase, rate, read_series(series))


if __name__ == "__main__":
    main()
