"""CPU of commands on HyperLogLogs, locations, expiring fields and functions, at pipeline 16.

One node with one shard. The goal is for Valkey 9.1 in PICCOLO_REDIS_SERVER.

  python3 -m tests.bench.more_commands [--only PFADD FCALL] [--rounds 7]
"""

import argparse
import random

from tests.bench.samples import Rounds
from tests.bench.subjects import one_shard
from tests.bench.workloads import KEY, RANDOM, VALUE, Workload, cpu_us, create_data, pipe
from tests.harness import goals
from tests.harness.nodes import redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import encode

RATIO_MAX = 0.8
LIBRARY = """#!lua name=bench
redis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)"""

_PFADD = f"PFADD visitors {RANDOM}"
# With the default of --keys, the coordinates are between 0 and 1.
_GEOADD = f"GEOADD vehicles {RANDOM}e-5 {RANDOM}e-5 member:{RANDOM}"
WORKLOADS = {
    "PFADD": Workload(_PFADD, _PFADD),
    "PFCOUNT": Workload("PFCOUNT visitors", _PFADD),
    "GEOADD": Workload(_GEOADD, _GEOADD, call_share=0.3),
    # About 25 of 100,000 members.
    "GEOSEARCH": Workload(
        f"GEOSEARCH shops FROMMEMBER member:{RANDOM} BYRADIUS 1 km ASC", call_share=0.05
    ),
    "HEXPIRE": Workload(
        f"HEXPIRE hash 3600 FIELDS 1 field:{RANDOM}",
        f"HSET hash field:{RANDOM} {VALUE}",
        call_share=0.3,
    ),
    "HEXPIRE-small": Workload(
        f"HEXPIRE user:{RANDOM} 3600 FIELDS 1 token", f"HSET user:{RANDOM} name n token {VALUE}"
    ),
    "FCALL": Workload(f"FCALL read 1 {KEY}", f"SET {KEY} {VALUE}", call_share=0.5),
}


def shops(count: int) -> bytes:
    """Commands that add members at random places in one square degree."""
    degree = random.Random(0).random
    return b"".join(
        encode("GEOADD", "shops", str(degree()), str(degree()), f"member:{at:012}")
        for at in range(count)
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--only", nargs="+", choices=WORKLOADS)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--calls", type=int, default=200_000, help="of one measurement")
    args = parser.parse_args()
    workloads = {name: WORKLOADS[name] for name in args.only or WORKLOADS}
    rounds = Rounds("cpu_us")
    with one_shard(args.piccolo, "--replicas=1") as node, redis_server() as redis:
        create_data([node, redis], workloads.values(), args.keys)
        pipe([node, redis], encode("FUNCTION", "LOAD", LIBRARY) + shops(args.keys))
        for _ in range(args.rounds):
            for command, workload in workloads.items():
                for name, server in [("piccolo", node), ("redis", redis)]:
                    flags = f"-P 16 -p {server.port}"
                    micros = cpu_us([server], workload, args.keys, args.calls, flags)
                    rounds.add(command, name, micros)
    for command in workloads:
        ratio = rounds.ratio(command, "piccolo", "redis")
        goals.at_most(rounds.describe(command), ratio, RATIO_MAX)


if __name__ == "__main__":
    main()
