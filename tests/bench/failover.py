"""Time from `kill -9` of the leader of a busy database of 1 GB to the next acknowledged write.

Three nodes with --members-dir. The killed node is restarted on an empty directory, and has its
replicas before the next kill.

  python3 -m tests.bench.failover [--kills 20] [--keys 1000000]
"""

import argparse
import contextlib
import statistics
import threading
import time

from tests.bench import databases
from tests.harness import goals
from tests.harness.nodes import cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

VALUE = b"v" * 1000
BATCH = 2000
SECONDS_MAX = 2
# Writes of each client before a kill, so that the followers differ by changes in flight.
WARM_UP_WRITES = 5000


class Writer(threading.Thread):
    """Overwrites existing keys until it is stopped, through the errors of a failover."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.writes, self.stopped = node, 0, threading.Event()

    def run(self):
        while not self.stopped.is_set():
            client = databases.connect(self.node)
            with contextlib.closing(client), contextlib.suppress(Refused):
                while not self.stopped.wait(0.002):
                    keys = range(self.writes, self.writes + 20)
                    client.call_all([("SET", key % BATCH, VALUE) for key in keys])
                    self.writes += len(keys)


def kill_leader(nodes):
    """Seconds without writes."""
    leader = databases.leader(nodes)
    followers = [node for node in nodes if node is not leader]
    client, writers = databases.connect(followers[0]), [Writer(node) for node in followers]
    for writer in writers:
        writer.start()
    until(PATIENCE, lambda: all(writer.writes >= WARM_UP_WRITES for writer in writers))
    killed = time.monotonic()
    leader.kill()
    client.call_patiently("SET", 0, VALUE)
    seconds = time.monotonic() - killed
    for writer in writers:
        writer.stopped.set()
        writer.join()
    leader.start(followers[0])
    settle(nodes)
    return seconds


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    batches = range(0, args.keys, BATCH)
    with cluster(args.piccolo, 3, ["--shards=1", "--move-steps-per-second=0"]) as nodes:
        client = databases.connect(nodes[0])
        for first in batches:
            client.call_all([("SET", key, VALUE) for key in range(first, first + BATCH)])
        gaps = [kill_leader(nodes) for _ in range(args.kills)]
        if int(databases.connect(nodes[0]).call("DBSIZE")) != len(batches) * BATCH:
            raise SystemExit("keys are missing")
    print(f"{args.kills} kills, no key missing: median {statistics.median(gaps):.2f} s")
    goals.at_most("seconds without writes, the longest", max(gaps), SECONDS_MAX)


if __name__ == "__main__":
    main()
