"""Nodes whose cgroup files say 256 MiB get 1 GB of writes, and are killed and restarted.

Their peak resident memory must stay below that limit. Each node sees the files in a mount namespace
of its own, so this needs root, but no real cgroup is created or changed.

  python3 -m tests.suites.load.memory_limit [--nodes 1 3] [--value-bytes 100 50000 8000000]
"""

import argparse
import contextlib
import itertools
import tempfile
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.nodes import Node, cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused, encode
from tests.harness.waiting import PATIENCE, until

LIMIT_MIB = 256
CLIENTS = 16
READERS = 6
READ_INTERVAL_SECONDS = 0.5
PIPELINE_BYTES = 1 << 20
PIPELINE_COMMANDS_MAX = 1000
FLAGS = ["--shards=2", "--pin=off", "--move-steps-per-second=0", "--move-slots-max=1024"]
BIND = 'for f in cgroup mountinfo; do mount --bind "$0/$f" /proc/$$/$f || exit; done; exec "$@"'
# By cgroup version: the process' controllers, the file system, the limit's file, and "no limit".
CGROUPS = {
    1: ("4:memory", "cgroup cgroup rw,memory", "memory.limit_in_bytes", "9223372036854771712"),
    2: ("0:", "cgroup2 cgroup2 rw", "memory.max", "max"),
}


@contextlib.contextmanager
def container(version: int) -> Iterator[list[str]]:
    """A command prefix under which the parent of a process' cgroup seems to have the limit."""
    controllers, file_system, file, unlimited = CGROUPS[version]
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "pod/node").mkdir(parents=True)
        Path(folder, "pod/node", file).write_text(f"{unlimited}\n")
        Path(folder, "pod", file).write_text(f"{LIMIT_MIB << 20}\n")
        Path(folder, "cgroup").write_text(f"{controllers}:/pod/node\n")
        Path(folder, "mountinfo").write_text(f"2 1 0:2 / {folder} rw - {file_system}\n")
        yield ["unshare", "--mount", "sh", "-c", BIND, folder]


def write(nodes: Sequence[Node], total_bytes: int, value_bytes: int) -> set[bytes]:
    """Writes distinct keys from several clients. Returns the first words of the replies."""
    depth = max(1, min(PIPELINE_COMMANDS_MAX, PIPELINE_BYTES // value_bytes))
    template = b"".join(encode("SET", f"########:{at}", bytes(value_bytes)) for at in range(depth))

    def run_client(number: int) -> set[bytes]:
        replies: set[bytes] = set()
        with contextlib.closing(nodes[number % len(nodes)].connect()) as client:
            for pipeline in range(number, total_bytes // len(template) + 1, CLIENTS):
                client.socket.sendall(template.replace(b"########", b"%08d" % pipeline))
                replies.update(itertools.islice(client.file, depth))
        return {reply.split()[0] for reply in replies}

    with ThreadPoolExecutor(CLIENTS) as pool:
        return set().union(*pool.map(run_client, range(CLIENTS)))


def write_while_reading(nodes: Sequence[Node], total_bytes: int, value_bytes: int) -> set[bytes]:
    """As `write`, while other clients read the keys that exist."""

    def read(number: int) -> None:
        with contextlib.closing(nodes[number % len(nodes)].connect()) as client:
            while not wait([writers], READ_INTERVAL_SECONDS).done:
                value = client.call_patiently("GET", client.call_patiently("RANDOMKEY") or "none")
                assert value in (None, bytes(value_bytes)), "a value is damaged"

    with ThreadPoolExecutor(1 + READERS) as pool:
        writers = pool.submit(write, nodes, total_bytes, value_bytes)
        list(pool.map(read, range(READERS)))
        return writers.result()


def is_saved(node: Node) -> bool:
    """SAVE is refused while a follower's disk is behind."""
    with contextlib.suppress(Refused), contextlib.closing(node.connect()) as client:
        return client.call("SAVE") == b"OK"
    return False


def check_peak(nodes: Sequence[Node], when: str, checks: Checks) -> None:
    statuses = (Path(f"/proc/{node.process.pid}/status").read_text() for node in nodes)
    peak_kib = max(int(status.split("VmHWM:")[1].split()[0]) for status in statuses)
    checks.at_most(f"peak resident MiB {when}", peak_kib >> 10, LIMIT_MIB - 1)


def restart(nodes: Sequence[Node], is_crash: bool, checks: Checks) -> None:
    for node in nodes:
        (node.process.kill if is_crash else node.process.terminate)()
    for node in nodes:
        node.process.wait()
    for node in nodes:
        node.start(None if node is nodes[0] else nodes[0])
    settle(nodes)
    check_peak(nodes, "after SIGKILL" if is_crash else "after SIGTERM", checks)


def check_full_nodes(args: argparse.Namespace, checks: Checks) -> None:
    for count, value_bytes, policy in itertools.product(args.nodes, args.value_bytes, args.evict):
        print(f"nodes: {count}; values of {value_bytes} bytes; {policy}")
        evicts = policy != "noeviction"
        flags = [*FLAGS, f"--evict={policy}"] if evicts else FLAGS
        with container(2) as inside, cluster(args.piccolo, count, flags, inside, True) as nodes:
            replies = write(nodes, args.megabytes * 10**6, value_bytes)
            expected = {b"+OK"} if evicts else {b"+OK", b"-OOM"}
            checks.holds(f"replies: {replies}", replies == expected)
            check_peak(nodes, "under writes", checks)
            checks.holds("the WAL is fsynced", until(PATIENCE, lambda: is_saved(nodes[0])))
            keys = nodes[0].connect().call("DBSIZE")
            for is_crash in (True, False):
                restart(nodes, is_crash, checks)
            if not evicts:
                checks.holds("all keys are back", nodes[0].connect().call("DBSIZE") == keys)
            if count > 1:
                nodes[-1].kill()
                write(nodes[:-1], args.megabytes * 10**6, value_bytes)
                check_peak(nodes[:-1], "under writes with a node down", checks)
                nodes[-1].start(nodes[0])
                settle(nodes)
                check_peak(nodes, "after its return", checks)


def check_large_values(args: argparse.Namespace, checks: Checks) -> None:
    print("three full nodes with writers and readers of large values")
    flags = [*FLAGS, "--evict=allkeys-lru"]
    with container(2) as inside, cluster(args.piccolo, 3, flags, inside, True) as nodes:
        for megabytes in args.large_megabytes:
            nodes[0].connect().call_patiently("FLUSHALL")
            replies = write_while_reading(nodes, args.megabytes * 10**6 // 2, megabytes * 10**6)
            checks.holds(f"replies: {replies}", replies == {b"+OK"})
            check_peak(nodes, f"with values of {megabytes} MB", checks)


def check_stored_data(args: argparse.Namespace, checks: Checks) -> None:
    print("a WAL that has held 290 MB, and ends with more than the derived limit")
    flags = [*FLAGS, "--evict=allkeys-lru"]
    with container(1) as inside, cluster(args.piccolo, 1, flags, inside, True) as [node]:
        client = node.connect()
        client.call("CONFIG", "SET", "maxmemory", 0)
        client.call_all([("SET", key, bytes(100_000)) for key in range(2900)])
        client.call("DEL", *range(1500, 2900))
        client.call("SAVE")
        restart([node], True, checks)
        metrics = node.metrics()
        limit, used = metrics["piccolo_memory_limit_bytes"], metrics["piccolo_memory_used_bytes"]
        checks.holds(f"the limit {limit} is the size of the data", used <= limit < 160e6)
        checks.holds("no key is evicted", node.connect().call("DBSIZE") == b"1500")
        checks.holds("the limits are logged", "the cgroup allows 256m" in node.log.read_text())


def check_writes_go_on(nodes: Sequence[Node], megabytes: int, checks: Checks) -> None:
    def is_raised() -> bool:
        return all(node.metrics()["piccolo_memory_limit_bytes"] > 200e6 for node in nodes)

    checks.holds("the limit is raised", until(PATIENCE, is_raised))
    checks.holds("writes go on", write(nodes, 5 * 10**6, 50_000) == {b"+OK"})
    replies = write(nodes, megabytes * 10**6, 50_000)
    checks.holds(f"until the container is full: {replies}", replies == {b"+OK", b"-OOM"})
    check_peak(nodes, "with a raised limit", checks)


def check_data_above_limit(args: argparse.Namespace, checks: Checks) -> None:
    print("more stored data than the derived limit, without eviction")
    with container(2) as inside, cluster(args.piccolo, 1, FLAGS, inside, True) as [node]:
        client = node.connect()
        client.call("CONFIG", "SET", "maxmemory", 0)
        client.call_all([("SET", key, bytes(100_000)) for key in range(800)])
        restart([node], False, checks)
        check_writes_go_on([node], 300, checks)


def check_settings(args: argparse.Namespace, checks: Checks) -> None:
    with container(2) as inside, cluster(args.piccolo, 1, FLAGS, inside) as [node]:
        client = node.connect()
        client.call("SET", "large", bytes(5_000_000))
        checks.holds("large values are writable", client.call("APPEND", "large", 1) == b"5000001")
        client.call("CONFIG", "SET", "maxmemory", "1gb")
        has_warned = until(PATIENCE, lambda: "not below the cgroup's" in node.log.read_text())
        checks.holds("a limit that cannot fit is logged", has_warned)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--nodes", type=int, nargs="*", default=[1, 3])
    parser.add_argument("--value-bytes", type=int, nargs="+", default=[100, 50_000, 8_000_000])
    parser.add_argument("--large-megabytes", type=int, nargs="*", default=[1, 4, 8, 16])
    parser.add_argument("--evict", nargs="+", default=["noeviction", "allkeys-lru"])
    parser.add_argument("--megabytes", type=int, default=1000)
    args, checks = parser.parse_args(), Checks()
    check_full_nodes(args, checks)
    if args.large_megabytes:
        check_large_values(args, checks)
    if 1 in args.nodes:
        check_stored_data(args, checks)
        check_data_above_limit(args, checks)
        check_settings(args, checks)
    checks.end()


if __name__ == "__main__":
    main()
