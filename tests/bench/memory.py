"""Resident memory per key, compared with redis-server.

Writes keys of 16 bytes to one node and to redis-server, and divides the growth of each process by
the number of keys. Every value size gets new servers, so that no freed memory is reused.

  python3 -m tests.bench.memory [--keys 1000000] [--sizes 10 100 500]
"""

import argparse

from tests.bench import samples
from tests.bench.subjects import one_shard, run_peers
from tests.harness.nodes import redis_server
from tests.harness.project import PICCOLO

KEY_BYTES = 16


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--sizes", type=int, nargs="+", default=[10, 100, 500], help="of values")
    args = parser.parse_args()
    for size in args.sizes:
        with one_shard(args.piccolo, "--replicas=1") as node, redis_server() as redis:
            servers = {"piccolo": node, "redis": redis}
            runs = run_peers(servers, f"--mem={args.keys}", f"--size={size}")
        for run in runs:
            resident = (run["rss1"] - run["rss0"]) / args.keys
            figures = {"resident_bytes": resident, "overhead_bytes": resident - KEY_BYTES - size}
            samples.record(f"{size} bytes", run["server"], **figures)


if __name__ == "__main__":
    main()
