"""Six nodes in three zones, 70 % full, lose a node and then a zone, under `loadgen verify`.

Each loss lasts beyond the grace period, so that the others repair what they can.

  python3 -m tests.suites.load.full_zones [--limit-mib 64] [--without-disks]
"""

import argparse
import contextlib
import json
import signal
import subprocess
import time
from collections.abc import Sequence

from tests.harness.checks import Checks
from tests.harness.nodes import READY_SECONDS_MAX, Node, cluster, settle
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.waiting import until
from tests.harness.writes import Writes

VALUE = b"x" * 2000
FILL_PERCENT = 70
# Clients create a few keys after a node has reached 90 %.
USED_PERCENT_MAX = 90.5
FAILOVER_SECONDS_MAX = 2


def used_percents(observer: Node) -> list[float]:
    nodes = json.loads(observer.admin("/v1/cluster")[1])["nodes"]
    limited = (it for it in nodes if it["memory_limit_bytes"])
    return [100 * it["memory_used_bytes"] / it["memory_limit_bytes"] for it in limited]


def has_repaired(nodes: Sequence[Node], advice: str) -> bool:
    """Whether all nodes are ready, migrate nothing, and give this advice."""
    return all(
        advice in node.admin("/v1/cluster/health")[1]
        and node.is_ready()
        and not json.loads(node.admin("/v1/cluster")[1])["moves"]["slots_left"]
        for node in nodes
    )


def lose(nodes: Sequence[Node], lost: Sequence[Node], advice: str, checks: Checks) -> None:
    """Kills the `lost` nodes, waits for the repair, and starts them again."""
    print(f"losing {', '.join(node.name for node in lost)}")
    first, writes = nodes[0], Writes()
    writes.write_all(first)
    killed_at = time.monotonic()
    for node in lost:
        node.kill()
    writes.write_all(first)
    checks.at_most("seconds without writes", time.monotonic() - killed_at, FAILOVER_SECONDS_MAX)
    survivors, used = [node for node in nodes if node not in lost], []

    def write_and_check() -> bool:
        writes.write(first)
        used.extend(used_percents(first))
        return has_repaired(survivors, advice)

    checks.holds(f"the status says '{advice}'", until(READY_SECONDS_MAX, write_and_check))
    checks.holds("every write succeeds after the repair", writes.write(first))
    for node in lost:
        node.start(seed=first)
    settle(nodes)
    checks.at_most("memory of the fullest node, in percent", max(used), USED_PERCENT_MAX)
    checks.holds("no write gets OOM", not any("OOM" in code for code in writes.error_codes))
    writes.assert_kept(first)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--loadgen", default=LOADGEN)
    parser.add_argument("--limit-mib", type=int, default=64)
    parser.add_argument("--without-disks", action="store_true")
    args, checks = parser.parse_args(), Checks()
    flags = [f"--max-memory={args.limit_mib}m", "--down-grace=5", "--shards=1", "--pin=off"]
    # A node holds half of the keys.
    count = 2 * (args.limit_mib << 20) * FILL_PERCENT // 100 // len(VALUE)
    batches = [[f"fill:{at}:{it}" for it in range(100)] for at in range(count // 100)]
    with (
        cluster(args.piccolo, 6, flags, has_disks=not args.without_disks, zones="abc") as nodes,
        contextlib.closing(nodes[0].connect()) as client,
    ):
        for keys in batches:
            client.call_all([("SET", key, VALUE) for key in keys])
        verify = [args.loadgen, "verify", *(f"127.0.0.1:{it.port}" for it in nodes[:2]), "-c4"]
        with subprocess.Popen([*verify, "--model=register,counter", "--duration=3600s"]) as load:
            try:
                lose(nodes, [nodes[5]], "add a node in zone c", checks)
                lose(nodes, [nodes[2], nodes[5]], "no node runs in zone", checks)
            finally:
                load.send_signal(signal.SIGINT)
        checks.holds("loadgen finds no violation", load.returncode == 0)
        is_kept = all(client.call("MGET", *keys) == [VALUE] * len(keys) for keys in batches)
        checks.holds("every key is kept", is_kept)
    checks.end()


if __name__ == "__main__":
    main()
