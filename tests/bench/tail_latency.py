"""The p99 latency of each common command at a fixed rate: one node beside redis-server.

The loop is open, so a stall counts for every request that it delays.

  python3 -m tests.bench.tail_latency [--only MGET XADD] [--rate 10000]
"""

import argparse
import json
import subprocess

from tests.bench.samples import Rounds
from tests.bench.subjects import one_shard
from tests.bench.workloads import CONNECTIONS, WORKLOADS, Workload, create_data, select
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.project import LOADGEN, PICCOLO

RATIO_MAX = 1.15
EXIT_INVALID = 3


def p99_us(args: argparse.Namespace, server: Server, workload: Workload) -> float:
    command = [str(LOADGEN), "run", f"127.0.0.1:{server.port}", f"-c{CONNECTIONS}", "--format=json"]
    command += ["--command", " ".join(f'"{word}"' for word in workload.command.split())]
    command += [f"--keys={workload.key_count(args.keys)}"] * ("__" in workload.command)
    command += [f"--rate={args.rate}", f"--duration={args.milliseconds}ms", "--warmup=50ms"]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    # A stall makes so short a run INVALID, but its latency must count.
    if done.returncode != EXIT_INVALID or json.loads(done.stdout)["errors"]["total"]:
        done.check_returncode()
    [operation] = json.loads(done.stdout)["by_operation"]
    return float(operation["latency_us"]["p99"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--only", nargs="+", choices=WORKLOADS)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=20_000, help="requests per second")
    parser.add_argument("--milliseconds", type=int, default=500, help="of one measurement")
    args = parser.parse_args()
    workloads, rounds = select(args.only), Rounds("latency_us")
    with one_shard(args.piccolo, "--replicas=1") as node, redis_server() as redis:
        create_data([node, redis], workloads.values(), args.keys)
        for _ in range(args.rounds):
            for command, workload in workloads.items():
                for name, server in [("piccolo", node), ("redis", redis)]:
                    rounds.add(command, name, p99_us(args, server, workload))
    for command in workloads:
        ratio = rounds.ratio(command, "piccolo", "redis")
        goals.at_most(rounds.describe(command), ratio, RATIO_MAX)


if __name__ == "__main__":
    main()
