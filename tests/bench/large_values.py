"""CPU per GET and SET of large values on one node, without pipelining, beside redis-server.

python3 -m tests.bench.large_values [--rounds 5] [--baseline OTHER_PICCOLO]
"""

import argparse
import contextlib
import itertools
import subprocess

from tests.bench.samples import Rounds
from tests.bench.subjects import one_shard
from tests.bench.workloads import CONNECTIONS
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.project import PICCOLO
from tests.harness.usage import cpu_s

RATIO_MAX = 0.8
# The values of each size together exceed the CPU's caches.
STORED_KB = 100_000
# Random writes for each key before the first round. Then more than 99 % of the keys exist.
WRITES_PER_KEY = 6


def cpu_us(server: Server, command: str, size_kb: int, calls: int, connections: int) -> float:
    sizes = f"-c {connections} -r {STORED_KB // size_kb} -n {calls} -d {size_kb * 1000}"
    client = f"redis-benchmark -q -p {server.port} {sizes} -t {command}".split()
    before = cpu_s([server])
    subprocess.run(client, check=True, capture_output=True)
    return (cpu_s([server]) - before) * 1e6 / calls


def measure(args: argparse.Namespace, size_kb: int) -> None:
    rounds, calls = Rounds("cpu_us"), args.mb * 1000 // size_kb
    rows = {command: f"{command}, {size_kb} KB" for command in ("GET", "SET")}
    with contextlib.ExitStack() as stack:
        servers: dict[str, Server] = {"redis": stack.enter_context(redis_server())}
        for name, program in (("piccolo", args.piccolo), ("baseline", args.baseline)):
            if program:
                servers[name] = stack.enter_context(one_shard(program, "--replicas=1"))
        for server in servers.values():
            cpu_us(server, "SET", size_kb, WRITES_PER_KEY * STORED_KB // size_kb, args.connections)
        for _, command, name in itertools.product(range(args.rounds), rows, servers):
            spent = cpu_us(servers[name], command, size_kb, calls, args.connections)
            rounds.add(rows[command], name, spent)
    for row in rows.values():
        print(rounds.describe(row))
        goals.at_most(row, rounds.ratio(row, "piccolo", "redis"), RATIO_MAX)
        if args.baseline:
            print(f"{'':6} {row}, baseline: {rounds.ratio(row, 'baseline', 'redis'):.3f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--baseline", help="a second Piccolo program, measured in the same rounds")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--sizes", type=int, nargs="+", default=[70, 600], metavar="KB")
    parser.add_argument("--mb", type=int, default=500, help="of values in one measurement")
    parser.add_argument("--connections", type=int, default=CONNECTIONS)
    args = parser.parse_args()
    for size_kb in args.sizes:
        measure(args, size_kb)


if __name__ == "__main__":
    main()
