"""BGSAVE under writes, beside redis-server: its time, added memory and longest request.

Values are random, so neither server can compress them. One client overwrites random keys at a
fixed rate, in pipelines of 20. Memory is the proportional set size, with that of a forked child.

  python3 -m tests.bench.bgsave --megabytes 1000
"""

import argparse
import contextlib
import os
import random
import tempfile
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.harness import goals
from tests.harness.project import PICCOLO, REDIS_SERVER, TARGET
from tests.harness.redis_directory import running
from tests.harness.resp import Client

FILL_BATCH = 1000
PIPELINE = 20
POLL_SECONDS = 0.05


class Result(NamedTuple):
    seconds: float
    added_mib: float
    longest_millis: float
    stop_seconds: float


def memory_mib(pid: int) -> float:
    kib = 0
    for process in [str(pid), *Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]:
        # A child may have exited.
        with contextlib.suppress(OSError, IndexError):
            text = Path(f"/proc/{process}/smaps_rollup").read_text()
            kib += int(text.split("Pss:")[1].split()[0])
    return kib / 1024


def write(port: int, keys: int, args: argparse.Namespace, done: threading.Event) -> float:
    """Returns the seconds of the slowest pipeline."""
    client, longest, due = Client(port), 0.0, time.perf_counter()
    while not done.wait(max(0, due - time.perf_counter())):
        value = os.urandom(args.value_bytes)
        batch = [("SET", f"key:{random.randrange(keys)}", value) for _ in range(PIPELINE)]
        began = time.perf_counter()
        client.call_all(batch)
        longest = max(longest, time.perf_counter() - began)
        due += PIPELINE / args.writes_per_second
    client.close()
    return longest


def measure(program: Sequence[str], args: argparse.Namespace) -> Result:
    keys, done = args.megabytes * 10**6 // args.value_bytes, threading.Event()
    with (
        tempfile.TemporaryDirectory(dir=TARGET) as directory,
        ThreadPoolExecutor(1) as pool,
        running(Path(directory), "--save", "86400 1", program=program) as server,
    ):
        for start in range(0, keys, FILL_BATCH):
            names = range(start, min(keys, start + FILL_BATCH))
            server.client.call_all(
                [("SET", f"key:{n}", os.urandom(args.value_bytes)) for n in names]
            )
        os.sync()
        before = peak = memory_mib(server.process.pid)
        writer, began = pool.submit(write, server.port, keys, args, done), time.perf_counter()
        server("BGSAVE")
        while server.info("bgsave_in_progress") == "1":
            sampled = time.perf_counter()
            peak = max(peak, memory_mib(server.process.pid))
            # A sample walks all page tables, and must not take the servers' CPU.
            time.sleep(max(POLL_SECONDS, 5 * (time.perf_counter() - sampled)))
        seconds = time.perf_counter() - began
        done.set()
        if server.info("last_bgsave_status") != "ok":
            raise SystemExit(server.log.read_text())
        longest, began = writer.result(), time.perf_counter()
        server.stop()
        return Result(seconds, peak - before, longest * 1e3, time.perf_counter() - began)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--value-bytes", type=int, default=250)
    parser.add_argument("--writes-per-second", type=int, default=10_000)
    args = parser.parse_args()
    ours, theirs = measure([str(args.piccolo), "redis-server"], args), measure([REDIS_SERVER], args)
    for name, result in [("piccolo", ours), ("redis", theirs)]:
        print(name, ", ".join(f"{what} {it:.3f}" for what, it in result._asdict().items()))
    goals.at_most("time over redis-server's", ours.seconds / theirs.seconds, 2)
    goals.at_most("added memory in MiB", ours.added_mib, 300)
    goals.at_most("longest request in ms", ours.longest_millis, 100)


if __name__ == "__main__":
    main()
