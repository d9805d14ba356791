"""The pause of writes, and the memory of `piccolo import --follow`, in a move to Valkey.

`pause` checks both at one size. `memory` checks only the memory, by default at two sizes.
"""

import argparse
import contextlib
import os
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.harness import goals
from tests.harness.checks import Checks
from tests.harness.nodes import Node, Server, cluster, redis_server
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until
from tests.suites.move_out.program import NODE_FLAGS, VALKEY, Move, moving, set_read_only

MILLION = 1_000_000
DEFAULT_KEYS = {"pause": [MILLION], "memory": [MILLION, 10 * MILLION]}
PAUSE_SECONDS_GOAL = 2
PAUSE_SECONDS_MAX = 5
# With more than a million keys, or with the sorted set.
LARGE_PAUSE_SECONDS_MAX = 7
MEMORY_MIB_MAX = 256
RATE_SHARE_MIN = 0.95
# Only a guard against a hang.
SYNC_SECONDS_MAX = 3600
VALUE_BYTES = 100
BATCHES_PER_SECOND = 100
# One in this many writes goes to the sorted set.
SORTED_SET_STRIDE = 5
SAMPLE_KEYS = 2000
SLOTS = 16384


class Load:
    """Overwrites random keys at a fixed rate, until the source is read-only."""

    def __init__(self, node: Server, keys: int, members: int, rate: int) -> None:
        self.node, self.keys, self.members, self.rate = node, keys, members, rate
        self.random, self.stop = random.Random(0), threading.Event()
        self.count = 0
        # The reads that show the latest writes, which a move is the most likely to lose.
        self.latest_reads: list[tuple[object, ...]] = []

    def fill(self) -> None:
        words = ["load", f"127.0.0.1:{self.node.port}", f"--keys={self.keys}", "-c4", "-P200"]
        subprocess.run([LOADGEN, *words, f"-d{VALUE_BYTES}"], check=True, capture_output=True)
        with contextlib.closing(self.node.connect()) as client:
            for first in range(0, self.members, 1000):
                numbers = range(first, min(first + 1000, self.members))
                client.call("ZADD", "ranks", *(it for at in numbers for it in (at, f"member:{at}")))

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(self._write)
            try:
                yield
                writer.result(PATIENCE)
            finally:
                self.stop.set()

    def sample(self, server: Server) -> object:
        keys = random.Random(1).choices(range(self.keys), k=SAMPLE_KEYS)
        reads = [("DBSIZE",), ("ZCARD", "ranks"), *(("GET", f"key:{key:012}") for key in keys)]
        with contextlib.closing(server.connect()) as client:
            return client.call_all([*reads, *self.latest_reads])

    def _write(self) -> None:
        start, size = time.monotonic(), max(self.rate // BATCHES_PER_SECOND, 1)
        with contextlib.closing(self.node.connect()) as client:
            while not self.stop.wait(start + self.count / self.rate - time.monotonic()):
                # Larger batches make up for slow round trips.
                overdue = int((time.monotonic() - start) * self.rate) - self.count
                numbers = range(self.count, self.count + min(max(overdue, size), 20 * size))
                writes, reads = zip(*map(self._write_and_read, numbers), strict=True)
                self.latest_reads = [*self.latest_reads, *reads][-SAMPLE_KEYS:]
                try:
                    client.call_all(writes)
                except Refused as refusal:
                    if str(refusal).startswith("READONLY"):
                        return
                    raise
                self.count += len(writes)

    def _write_and_read(self, number: int) -> tuple[tuple[object, ...], tuple[object, ...]]:
        if self.members and number % SORTED_SET_STRIDE == 0:
            member = f"member:{self.random.randrange(self.members)}"
            return ("ZADD", "ranks", number, member), ("ZSCORE", "ranks", member)
        key = f"key:{self.random.randrange(self.keys):012}"
        return ("SET", key, str(number).zfill(VALUE_BYTES)), ("GET", key)


def await_exit(move: Move) -> float:
    """Returns the peak memory in MiB, which the kernel forgets when `Popen` reaps the process."""
    peaks = []

    def has_exited() -> bool:
        pid, status, usage = os.wait4(move.process.pid, os.WNOHANG)
        if pid:
            move.process.returncode = os.waitstatus_to_exitcode(status)
            peaks.append(usage.ru_maxrss / 1024)
        return bool(pid)

    if not until(SYNC_SECONDS_MAX, has_exited, poll_seconds_max=0.01):
        raise TimeoutError("the move does not end")
    return peaks[0]


def leads_all_slots(node: Node) -> bool:
    return node.metrics()["piccolo_slots_led"] == SLOTS


def measure(options: argparse.Namespace, keys: int, checks: Checks) -> None:
    print(f"keys: {keys}, members: {options.members}, nodes: {options.nodes}", flush=True)
    with (
        cluster(PICCOLO, options.nodes, [*NODE_FLAGS, "--shards=1"]) as [source, *_],
        redis_server(program=VALKEY) as target,
    ):
        load = Load(source, keys, options.members, options.rate)
        load.fill()
        with load.running(), contextlib.ExitStack() as stack:
            if options.gathered and not until(PATIENCE, lambda: leads_all_slots(source)):
                raise TimeoutError("the leaders do not gather")
            move = stack.enter_context(moving(source, target))
            start, start_count = time.monotonic(), load.count
            move.awaits(seconds=SYNC_SECONDS_MAX)
            synced, synced_count = time.monotonic(), load.count
            print(f"in sync after {synced - start:.1f} s", flush=True)
            time.sleep(options.seconds)
            predictions = [line for line in move.log.read_text().splitlines() if "pause" in line]
            print("one node leads all slots:", leads_all_slots(source))
            fenced, count = time.monotonic(), load.count
            set_read_only(source)
            mib = await_exit(move)
            pause = time.monotonic() - fenced
            move.exits(0)
        print("the last prediction:", predictions[-1] if predictions else "none")
        rate = (count - synced_count) / (fenced - synced)
        overall = (count - start_count) / (fenced - start)
        print(f"writes a second: {overall:.0f} overall, {rate:.0f} once in sync")
        checks.holds("equal key counts and samples", load.sample(source) == load.sample(target))
    checks.at_most("peak memory of the move, MiB", mib, MEMORY_MIB_MAX)
    goals.at_most("pause, s", pause, PAUSE_SECONDS_GOAL)
    if options.mode == "pause":
        is_large = keys > MILLION or options.members
        checks.at_most(
            "pause, s", pause, LARGE_PAUSE_SECONDS_MAX if is_large else PAUSE_SECONDS_MAX
        )
        checks.holds("the writer has kept its rate", rate >= RATE_SHARE_MIN * options.rate)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mode", choices=DEFAULT_KEYS, nargs="?", default="pause")
    parser.add_argument("--keys", type=int, nargs="+", help="one move for each number")
    parser.add_argument("--members", type=int, default=0, help="of a busy sorted set")
    parser.add_argument("--rate", type=int, default=5000, help="writes a second")
    parser.add_argument("--nodes", type=int, default=1, help="of the source")
    parser.add_argument("--seconds", type=float, default=5, help="from `in sync` to the cut-over")
    parser.add_argument("--gathered", action="store_true", help="start once leaders gather")
    options, checks = parser.parse_args(), Checks()
    for keys in options.keys or DEFAULT_KEYS[options.mode]:
        measure(options, keys, checks)
    checks.end()


if __name__ == "__main__":
    main()
