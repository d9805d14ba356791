"""What it costs to restart, pause or replace one of three nodes with disks.

Lost writes, errors and entries that are sent needlessly fail the test. The goals for total traffic,
time and memory apply at the default size.

  python3 -m tests.suites.load.restarts [--megabytes 1000] [--database 0]
"""

import argparse
import contextlib
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.bench import databases
from tests.harness import goals
from tests.harness.checks import Checks
from tests.harness.nodes import READY_SECONDS_MAX, Node, cluster, settle
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.resp import Client, Refused
from tests.harness.usage import resident_peak
from tests.harness.waiting import until

# A key of 16 bytes, a value of 100, and a header.
ENTRY_BYTES = 128
PIPELINE = 100
# With 1 % of the keys each time, this is more than a backlog holds.
OVERWRITES_BEYOND_BACKLOG = 20


def key(number: int) -> str:
    return f"key:{number:012}"


class Scenarios:
    """Faults of the `victim`, which leads slots of the database again after each."""

    def __init__(self, nodes: list[Node], database: int, megabytes: int) -> None:
        self.nodes, self.database, self.megabytes = nodes, database, megabytes
        self.keys = megabytes * 1_000_000 // ENTRY_BYTES
        self.checks = Checks()
        # The values of the keys that were changed; None for a deleted key.
        self.expected: dict[int, bytes | None] = {}
        self.load(nodes[0], self.keys)
        self.victim = databases.leader(nodes) if database else nodes[0]
        self.others = [node for node in nodes if node is not self.victim]

    def load(self, node: Node, keys: int) -> None:
        flags = f"load -p {node.port} --db {self.database} -r {keys} -c 8 -P 128".split()
        subprocess.run([LOADGEN, *flags], check=True, stdout=subprocess.DEVNULL)

    def connect(self, node: Node) -> Client:
        client = node.connect()
        client.call("SELECT", self.database)
        return client

    def change(self, client: Client, numbers: range) -> None:
        """Overwrites these keys, and deletes the last."""
        value = b"%0100d" % time.monotonic_ns()
        client.call_all([*(("SET", key(it), value) for it in numbers), ("DEL", key(numbers[-1]))])
        self.expected |= {**dict.fromkeys(numbers, value), numbers[-1]: None}

    def change_one_percent(self) -> None:
        client = self.connect(self.others[0])
        for first in range(0, self.keys // 100, PIPELINE):
            self.change(client, range(first, first + PIPELINE))

    def check_values(self) -> None:
        client, numbers = self.connect(self.victim), list(self.expected)
        batches = (numbers[at : at + PIPELINE] for at in range(0, len(numbers), PIPELINE))
        read = [it for batch in batches for it in client.call_all([("GET", key(n)) for n in batch])]
        count = b"%d" % (self.keys - read.count(None))
        is_equal = read == list(self.expected.values()) and client.call("DBSIZE") == count
        damaged = sum(node.metrics()["piccolo_replicas_damaged_total"] for node in self.nodes)
        self.checks.holds(f"{len(read)} changed keys are right", is_equal and not damaged)

    def start(self, node: Node) -> float:
        """Returns the seconds from the end of the WAL's replay until the node is ready."""
        replays = node.log.read_text().count("bytes of WAL")
        node.start(next(it for it in self.nodes if it is not node))
        until(READY_SECONDS_MAX, lambda: node.log.read_text().count("bytes of WAL") > replays)
        began = time.monotonic()
        node.await_ready()
        seconds = time.monotonic() - began
        settle(self.nodes)
        return seconds

    @contextlib.contextmanager
    def stopped(self, what: str, percent_max: int) -> Iterator[None]:
        def entry_bytes_sent() -> float:
            return sum(node.metrics()["piccolo_migration_bytes_total"] for node in self.others)

        self.victim.stop()
        yield
        before, seconds = entry_bytes_sent(), self.start(self.victim)
        metrics, megabytes_max = self.victim.metrics(), self.megabytes * percent_max / 100
        received, sent = (
            metrics[f'piccolo_network_{direction}_bytes_total{{proto="peer"}}'] / 1e6
            for direction in ("receive", "transmit")
        )
        what = f"{what}, ready in {seconds:.1f} s"
        entries = (entry_bytes_sent() - before) / 1e6
        self.checks.at_most(f"{what}, MB of entries", entries, megabytes_max)
        goals.at_most(f"MB received ({received:.1f}) and sent", received + sent, megabytes_max)
        self.check_values()

    def restart(self) -> None:
        with self.stopped("nothing missed", 1):
            pass
        with self.stopped("1 % missed", 4):
            self.change_one_percent()
        with self.stopped("1 % changed, beyond the backlog", 10):
            for _ in range(OVERWRITES_BEYOND_BACKLOG):
                self.load(self.others[0], self.keys // 100)
            self.change_one_percent()

    @contextlib.contextmanager
    def client_at(self, node: Node, writes: bool) -> Iterator[list[float]]:
        """Writes or pings in the background, and records the waits. Raises any error."""
        client, is_done = self.connect(node), threading.Event()
        waits: list[float] = []

        def run() -> None:
            while not is_done.wait(0.005):
                began, first = time.monotonic(), len(waits) * PIPELINE % (self.keys // 100)
                if writes:
                    self.change(client, range(first, first + PIPELINE))
                else:
                    client.call("PING")
                waits.append(time.monotonic() - began)

        with ThreadPoolExecutor() as pool:
            running = pool.submit(run)
            try:
                yield waits
            finally:
                is_done.set()
            running.result()

    def restart_all_under_load(self) -> None:
        for at, node in enumerate(self.nodes):
            with self.client_at(self.nodes[at - 1], writes=True) as waits:
                node.stop()
                seconds = self.start(node)
            goals.at_most(f"{len(waits) * PIPELINE} writes, seconds until ready", seconds, 5)
        self.check_values()

    def measure_receiver(self, what: str, node: Node) -> None:
        """Waits until the node has caught up and has written its WAL."""
        with self.client_at(node, writes=False) as waits:
            settle(self.nodes)
            until(READY_SECONDS_MAX, lambda: is_wal_idle(node))
        data = node.metrics()["piccolo_memory_used_bytes"]
        goals.at_most(f"{what}: peak memory over data", resident_peak(node) / data, 1.3)
        goals.at_most(f"{what}: longest PING, ms", 1000 * max(waits), 50)

    def replace_and_pause_follower(self) -> None:
        node = self.others[1]
        node.stop()
        shutil.rmtree(node.folder / "data")
        node.start(self.victim)
        until(READY_SECONDS_MAX, lambda: accepts_clients(node))
        self.measure_receiver("an empty disk", node)
        node.process.send_signal(signal.SIGSTOP)
        self.load(self.victim, self.keys // 10)
        self.expected.clear()
        self.change_one_percent()
        node.process.send_signal(signal.SIGCONT)
        self.measure_receiver("paused while 10 % changed", node)
        self.check_values()


def accepts_clients(node: Node) -> bool:
    with contextlib.suppress(OSError, Refused):
        return node.connect().call("PING") == b"PONG"
    return False


def is_wal_idle(node: Node) -> bool:
    before = node.metrics()["piccolo_log_bytes"]
    return not until(1, lambda: node.metrics()["piccolo_log_bytes"] != before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--database", type=int, choices=(0, databases.DATABASE), default=0)
    args = parser.parse_args()
    flags = ["--shards=1", "--leader-placement=spread"]
    with cluster(args.piccolo, 3, flags, has_disks=True) as nodes:
        scenarios = Scenarios(nodes, args.database, args.megabytes)
        scenarios.restart()
        scenarios.restart_all_under_load()
        if args.database:
            scenarios.replace_and_pause_follower()
    scenarios.checks.end()


if __name__ == "__main__":
    main()
