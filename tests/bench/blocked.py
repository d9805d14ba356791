"""Memory and CPU of 10,000 clients that wait in BRPOP, each on its own key.

Measures redis-server, one node, and three nodes with all clients on the first. The figures are sums
over all nodes: the growth of private memory, which includes the connection but not the kernel's
socket, and the CPU time beyond that of the same servers before the clients came. Afterward every
client must get the element that is pushed to its key.

  python3 -m tests.bench.blocked [--clients 10000] [--seconds 10] [--nodes 1 3]
"""

import argparse
import contextlib
import resource
import time
from collections.abc import Sequence

from tests.bench import lockstep, samples
from tests.bench.subjects import ONE_SHARD
from tests.harness import goals
from tests.harness.nodes import Server, cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, encode
from tests.harness.usage import idle_cores, private
from tests.harness.waiting import PATIENCE, until

KIB_MAX = 3
CORE_PERCENT_MAX = 1
# Clients that connect at once. More could overflow the listen backlog.
BATCH = 250


def await_blocked(client: Client, count: int) -> None:
    line = f"\\nblocked_clients:{count}\\r"
    if not until(PATIENCE, lambda: line in repr(client.call("INFO", "clients"))):
        raise TimeoutError(f"INFO does not report {count} blocked clients after {PATIENCE} s")


def measure(args: argparse.Namespace, name: str, servers: Sequence[Server]) -> tuple[float, float]:
    """KiB for each client, and percent of a core for all clients."""
    keys, control = [f"queue:{number}" for number in range(args.clients)], servers[0].connect()
    time.sleep(args.calm)
    idle, before = idle_cores(servers, args.seconds), sum(map(private, servers))
    with contextlib.ExitStack() as stack:
        replies = []
        for count, key in enumerate(keys, 1):
            waiter = lockstep.connect(servers[0], stack)
            waiter.sendall(encode("BRPOP", key, args.timeout))
            replies.append((waiter, encode(key, lockstep.VALUE)))
            if count % BATCH == 0 or count == len(keys):
                await_blocked(control, count)
        time.sleep(args.calm)
        busy = idle_cores(servers, args.seconds)
        kib = (sum(map(private, servers)) - before) / 1024 / len(keys)
        for key in keys:
            control.call("LPUSH", key, lockstep.VALUE)
        lockstep.Step(len(keys), [], replies).run()
    print(f"{name}: {kib:.2f} KiB per client; {busy:.2%} of a core, and {idle:.2%} without clients")
    return kib, 100 * (busy - idle)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--nodes", type=int, nargs="*", default=[1, 3])
    parser.add_argument("--seconds", type=float, default=10, help="of one CPU measurement")
    parser.add_argument("--calm", type=float, default=5, help="seconds before a measurement")
    parser.add_argument("--timeout", type=int, default=0, help="of BRPOP; must outlast the run")
    args = parser.parse_args()
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    clients_max = args.clients + BATCH
    with redis_server("--maxclients", str(clients_max)) as redis:
        kib, percent = measure(args, "redis-server", [redis])
        samples.record("blocked clients, 1 node", "redis", kib=kib, core_percent=percent)
    for count in args.nodes:
        name = f"{count} node{'s' * (count > 1)}"
        with cluster(args.piccolo, count, [*ONE_SHARD, f"--clients-max={clients_max}"]) as nodes:
            kib, percent = measure(args, name, nodes)
        samples.record(f"blocked clients, {name}", "piccolo", kib=kib, core_percent=percent)
        goals.at_most(f"{name}: KiB per blocked client", kib, KIB_MAX)
        goals.at_most(f"{name}: % of a core for {args.clients} clients", percent, CORE_PERCENT_MAX)


if __name__ == "__main__":
    main()
