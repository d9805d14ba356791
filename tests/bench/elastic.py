"""Grows three nodes to 100, kills one, and shrinks to three again, under `loadgen verify`.

All new nodes join at once, and leave at once. The killed node restarts empty. Fails if a write is
lost, a client gets an error except at the kill, or the failover takes more than 3 s.

  python3 -m tests.bench.elastic [--nodes 100] [--keys 1000000]
"""

import argparse
import contextlib
import http.client
import itertools
import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from tests.bench import samples
from tests.bench.subjects import ONE_SHARD, load_keys
from tests.harness.nodes import DEFAULT_REPLICAS, Node, cluster, joining
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.resp import Client, Refused

REPLICAS = 16384 * DEFAULT_REPLICAS
FAILOVER_SECONDS_MAX = 3
# Only a guard against a hang.
STEP_SECONDS_MAX = 900
# Polls must take little of the CPU that the nodes share.
POLL_SECONDS = 0.5
POLLS_PER_ROUND = 8
# The failover ends when this many keys of the killed node are written.
PROBE_KEYS = 50
SNAPSHOTS = "piccolo_migration_snapshots_total"

Figures = dict[str, float]


@contextlib.contextmanager
def joined(seed: Node, count: int) -> Iterator[list[Node]]:
    """More nodes, which have only just been started."""
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(joining(seed, f"m{number}")) for number in range(count)]


def wait(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + STEP_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {STEP_SECONDS_MAX} s: {what}")
        time.sleep(POLL_SECONDS)


def is_balanced(nodes: Sequence[Node]) -> bool:
    """Whether the first node reports that these are all members, and have exactly their slots."""
    reports = json.loads(nodes[0].admin("/v1/cluster")[1])["nodes"]
    return len(reports) == len(nodes) and all(
        it["ready"] and not it["moves"]["slots_left"] and not it["slots_short_of_copies"]
        for it in reports
    )


def await_balance(nodes: Sequence[Node]) -> None:
    wait("all slots are in place", lambda: is_balanced(nodes))


def total(nodes: Sequence[Node], metric: str) -> float:
    return sum(node.metrics()[metric] for node in nodes)


@contextlib.contextmanager
def step(name: str, nodes: Sequence[Node]) -> Iterator[Figures]:
    """Runs `loadgen verify` during the block, and records the block's figures with its errors."""
    command = [str(LOADGEN), "verify", *(f"127.0.0.1:{node.port}" for node in nodes)]
    command += ["--connections=3", f"--duration={3 * STEP_SECONDS_MAX}s", "--format=json"]
    figures: Figures = {}
    with subprocess.Popen(command, stdout=subprocess.PIPE) as clients:
        try:
            time.sleep(1)
            yield figures
        finally:
            clients.send_signal(signal.SIGINT)
        result = json.loads(clients.communicate()[0])
    figures |= {key: result[key] for key in ("acknowledged", "lost")}
    figures["errors"] = max(result["errors"], result["refused"]) + result["unknown"]
    samples.record(name, "piccolo", **figures)
    text = ", ".join(f"{key} {round(value, 2)}" for key, value in figures.items())
    print(f"{name}: {text}", *result["notes"], flush=True)
    if result["faults"] or result["unread"] or not result["acknowledged"]:
        raise SystemExit(f"{name}: {result}")


def failover_seconds(node: Node, victim: Node) -> float:
    """From a kill until `node` has written keys that the victim has led."""
    keys: list[str] = []
    with contextlib.closing(Client(victim.ports["cluster-client"])) as client:
        for number in range(REPLICAS):
            with contextlib.suppress(Refused):
                client.call("SET", f"probe:{number}", 0)
                keys.append(f"probe:{number}")
            if len(keys) == PROBE_KEYS:
                break
    with contextlib.closing(node.connect()) as client:
        began = time.monotonic()
        victim.kill()
        for key in keys:
            client.call_patiently("SET", key, 1)
        return time.monotonic() - began


def leave(staying: Sequence[Node], leaving: Sequence[Node]) -> tuple[float, float]:
    """Returns the seconds that it took, and the snapshots that all nodes sent for it."""
    sent = {node: node.metrics()[SNAPSHOTS] for node in leaving}
    before, began = total(staying, SNAPSHOTS) + sum(sent.values()), time.monotonic()

    def ask_to_leave(node: Node) -> None:
        status, body = node.admin("/v1/node/leave", "POST")
        assert status == 202, body
        # A node whose leave is watched exits ten seconds late, so its last count can be read.
        node.admin("/v1/node?watch=leave")

    with ThreadPoolExecutor(len(leaving)) as pool:
        list(pool.map(ask_to_leave, leaving))

    def read_counts(nodes: Sequence[Node]) -> None:
        for node in nodes:
            with contextlib.suppress(OSError, http.client.HTTPException):
                sent[node] = node.metrics()[SNAPSHOTS]

    parts = itertools.cycle(leaving[first::POLLS_PER_ROUND] for first in range(POLLS_PER_ROUND))

    def have_left() -> bool:
        read_counts(next(parts))
        return is_balanced(staying)

    wait("the nodes have left", have_left)
    seconds = time.monotonic() - began
    read_counts(leaving)
    if failed := [node.name for node in leaving if node.process.poll()]:
        raise RuntimeError(f"nodes have failed instead of leaving: {failed}")
    return seconds, total(staying, SNAPSHOTS) + sum(sent.values()) - before


def count_loaded_keys(node: Node, keys: int) -> int:
    with contextlib.closing(node.connect()) as client:
        parts = (range(first, min(first + 1000, keys)) for first in range(0, keys, 1000))
        counts = (client.call("EXISTS", *(f"key:{it:012}" for it in part)) for part in parts)
        return sum(int(count) for count in counts if isinstance(count, bytes))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    if args.nodes <= 3:
        parser.error("--nodes must be 4 or more")
    with cluster(args.piccolo, 3, ONE_SHARD) as first, contextlib.ExitStack() as stack:
        load_keys(first[0], args.keys)
        with step(f"3 to {args.nodes} nodes", first) as growth:
            before, began = total(first, SNAPSHOTS), time.monotonic()
            others = stack.enter_context(joined(first[0], args.nodes - 3))
            await_balance(first + others)
            growth["seconds"] = time.monotonic() - began
            minimum = REPLICAS - total(first, "piccolo_slots_held")
            growth["over_minimum"] = (total(first + others, SNAPSHOTS) - before) / minimum
        with step("failover after a kill", first) as kill:
            kill["seconds"] = failover_seconds(first[0], others[-1])
            others[-1].start(first[0])
            others[-1].await_ready()
            await_balance(first + others)
        with step(f"{args.nodes} to 3 nodes", first) as shrinkage:
            shrinkage["seconds"], snapshots = leave(first, others)
            shrinkage["over_minimum"] = snapshots / minimum
        if missing := args.keys - count_loaded_keys(first[0], args.keys):
            raise SystemExit(f"{missing} keys are missing")
    if growth["errors"] or shrinkage["errors"]:
        raise SystemExit("clients got errors while nodes joined or left")
    if kill["seconds"] > FAILOVER_SECONDS_MAX:
        raise SystemExit(f"the failover took more than {FAILOVER_SECONDS_MAX} s")


if __name__ == "__main__":
    main()
