"""Runs three loads at once on three nodes, of which first two and then one run a release.

keys          loadgen's registers and counters
transactions  loadgen's transfers across slots
messaging     numbered jobs for BRPOP workers, and numbered messages for subscribers, on every node

Keys of a default key group must be found after each step of the upgrade, and in a new cluster that
is restored from the release's backup. With --local-reads, followers must serve reads.

  python3 -m tests.suites.load.mixed_cluster RELEASED_PICCOLO [--seconds 20] [--local-reads]
"""

import argparse
import contextlib
import subprocess
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.harness.checks import Checks
from tests.harness.nodes import Node, cluster, settle
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.reads import count_reads
from tests.harness.resp import Client, Reply
from tests.harness.waiting import PATIENCE, until
from tests.suites.load import new_types
from tests.suites.loadgen.program import await_commands, finish, url, verifying

QUEUES = [f"jobs:{number}" for number in range(12)]
CHANNELS = [f"news:{number}" for number in range(12)]
LOCAL_READS = "--local-reads=yes"
END = -1
LOCAL_SHARE_MIN = 0.9
GROUPED_KEYS = [f"bull:queue{number % 7}:{number}" for number in range(2000)]


def number_in(reply: Reply) -> int:
    """The job of a BRPOP, or the payload of a message."""
    assert isinstance(reply, list) and isinstance(reply[-1], bytes), reply
    return int(reply[-1])


def work(client: Client) -> list[int]:
    return list(iter(lambda: number_in(client.call("BRPOP", *QUEUES, 0)), END))


def listen(client: Client) -> list[int]:
    return list(iter(lambda: number_in(client.reply()), END))


def produce(clients: Sequence[Client], seconds: int) -> int:
    """Pushes and publishes each number through the next node. Returns how many."""
    count, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        # The offset makes every queue and channel get numbers from every node.
        client, at = clients[count % len(clients)], count // len(clients) % len(QUEUES)
        client.call_all([("LPUSH", QUEUES[at], count), ("PUBLISH", CHANNELS[at], count)])
        count += 1
    clients[0].call("LPUSH", QUEUES[-1], *[END] * len(clients))
    clients[0].call("PUBLISH", CHANNELS[0], END)
    return count


def run_loads(nodes: Sequence[Node], seconds: int, title: str, checks: Checks) -> None:
    verify = [str(LOADGEN), "verify", *(f"127.0.0.1:{node.port}" for node in nodes), "-c6"]
    verify += ["--model=register,counter,transfer", f"--duration={seconds}s"]
    with ThreadPoolExecutor(max_workers=7) as pool, contextlib.ExitStack() as stack:
        workers, subscribers, producers = (
            [stack.enter_context(contextlib.closing(Client(node.port))) for node in nodes]
            for _ in range(3)
        )
        for client in subscribers:
            client.call_all([("SUBSCRIBE", channel) for channel in CHANNELS])
        jobs, messages = pool.map(work, workers), pool.map(listen, subscribers)
        verified = pool.submit(subprocess.run, verify, check=False)
        numbers = list(range(produce(producers, seconds)))
        checks.holds(f"{title}: loadgen finds no violation", verified.result().returncode == 0)
        taken = [job for some in jobs for job in some]
        left = [producers[0].call("LRANGE", queue, 0, -1) for queue in QUEUES]
        taken += [number_in([job]) for queue in left if isinstance(queue, list) for job in queue]
        producers[0].call("DEL", *QUEUES)
        checks.holds(f"{title}: {len(numbers)} jobs exist once", sorted(taken) == numbers)
        checks.holds(f"{title}: messages arrive in order", all(it == numbers for it in messages))


def check_grouped_keys(nodes: Sequence[Node], title: str, checks: Checks) -> None:
    replies: list[Reply] = []
    for node in nodes:
        with contextlib.closing(Client(node.port)) as client:
            replies += client.call_all([("GET", key) for key in GROUPED_KEYS])
    expected = [key.encode() for key in GROUPED_KEYS] * len(nodes)
    checks.holds(f"{title}: every node finds every bull: key", replies == expected)


def check_backup(released: str, source: Node, checks: Checks) -> None:
    with tempfile.TemporaryDirectory() as folder, cluster(PICCOLO, 3) as nodes:
        file = f"{folder}/backup"
        subprocess.run([released, "backup", file, f"--from=127.0.0.1:{source.port}"], check=True)
        subprocess.run([PICCOLO, "restore", file, f"--to=127.0.0.1:{nodes[0].port}"], check=True)
        check_grouped_keys(nodes, "restored", checks)


def check_local_reads(nodes: Sequence[Node], checks: Checks) -> None:
    def is_local(node: Node) -> bool:
        before = count_reads([node])
        with contextlib.closing(node.connect()) as client:
            client.call_all([("GET", key) for key in GROUPED_KEYS])
        added = count_reads([node]) - before
        return added.at_followers > 0 and added.local_share() > LOCAL_SHARE_MIN

    for node in nodes:
        checks.holds(f"{node.name} reads locally", until(PATIENCE, partial(is_local, node)))


def upgrade(nodes: Sequence[Node], args: argparse.Namespace, checks: Checks) -> None:
    new_types.create(nodes)
    for upgraded, node in enumerate(nodes, start=1):
        node.stop()
        node.command[0] = PICCOLO
        node.start(nodes[upgraded % 3])
        settle(nodes)
        title, is_mixed = f"{upgraded} of 3 upgraded", upgraded < len(nodes)
        check_grouped_keys(nodes, title, checks)
        new_types.check_intact(nodes, checks)
        if args.local_reads and not is_mixed:
            check_local_reads(nodes, checks)
        if args.local_reads or is_mixed:
            before = count_reads(nodes[:upgraded])
            run_loads(nodes, args.seconds, title, checks)
            reads = count_reads(nodes[:upgraded]) - before
            checks.holds(f"{title}: {reads}", (reads.at_followers > 0) == args.local_reads)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("released")
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--local-reads", action="store_true")
    args, checks = parser.parse_args(), Checks()
    # A node on which leaders have gathered would serve no read as a follower.
    flags = [LOCAL_READS, "--leader-placement=spread"] if args.local_reads else []
    with cluster(args.released, 3, flags, has_disks=True) as nodes:
        with contextlib.closing(Client(nodes[0].port)) as client:
            client.call_all([("SET", key, key) for key in GROUPED_KEYS])
        check_backup(args.released, nodes[0], checks)
        with verifying(*map(url, nodes), "-c3") as verify:
            await_commands(nodes[0], 100)
            upgrade(nodes, args, checks)
            code, found = finish(verify)
        checks.holds(f"no violation across the restarts: {found['faults']}", code == 0)
    checks.end()


if __name__ == "__main__":
    main()
