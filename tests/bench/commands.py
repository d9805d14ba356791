"""CPU per command of one node with one shard, beside redis-server, at pipeline 16.

With PICCOLO_SECOND_REDIS_SERVER, the goal applies to the faster of the two servers. With
`--piccolo` given twice, the runs of both builds are interleaved.

  python3 -m tests.bench.commands [--only MGET XADD] [--rounds 7]
"""

import argparse
import contextlib

from tests.bench.samples import Rounds
from tests.bench.subjects import one_shard
from tests.bench.workloads import WORKLOADS, cpu_us, create_data, select
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.project import PICCOLO, REDIS_SERVER, SECOND_REDIS_SERVER

RATIO_MAX = 0.6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", action="append")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--calls", type=int, default=200_000, help="of one measurement")
    args = parser.parse_args()
    workloads, rounds = select(args.only), Rounds("cpu_us")
    with contextlib.ExitStack() as stack:
        baselines = {
            name: stack.enter_context(redis_server(program=program))
            for name, program in [("redis", REDIS_SERVER), ("second redis", SECOND_REDIS_SERVER)]
            if program
        }
        servers: dict[str, Server] = {**baselines}
        for at, piccolo in enumerate(args.piccolo or [PICCOLO]):
            name = f"piccolo {at + 1}" if at else "piccolo"
            servers[name] = stack.enter_context(one_shard(piccolo, "--replicas=1"))
        create_data(list(servers.values()), workloads.values(), args.keys)
        for _ in range(args.rounds):
            for command, workload in workloads.items():
                for name, server in servers.items():
                    flags = f"-P 16 -p {server.port}"
                    micros = cpu_us([server], workload, args.keys, args.calls, flags)
                    rounds.add(command, name, micros)
    for command in workloads:
        ratio = max(rounds.ratio(command, "piccolo", baseline) for baseline in baselines)
        goals.at_most(rounds.describe(command), ratio, RATIO_MAX)


if __name__ == "__main__":
    main()
