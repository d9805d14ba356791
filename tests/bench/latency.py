"""Latency percentiles at a fixed rate: one node, three replicas and redis-server.

`loadgen` sends as many GETs as SETs over 50 connections, to each server in turn. The loop is open,
so a stall counts for every request that it delays. Prints medians over the rounds.

  python3 -m tests.bench.latency [--rate 10000] [--rounds 5]
"""

import argparse
import json
import subprocess
from collections import defaultdict
from statistics import median

from tests.bench import samples
from tests.bench.subjects import ONE_SHARD, load_keys, one_shard
from tests.harness.nodes import Server, cluster, redis_server
from tests.harness.project import LOADGEN, PICCOLO

PERCENTILES = ("p50", "p99", "p99_9")


def measure(args: argparse.Namespace, server: Server) -> dict[str, dict[str, float]]:
    """Microseconds by command and percentile."""
    command = [str(LOADGEN), "run", f"127.0.0.1:{server.port}", f"--keys={args.keys}"]
    command += [f"--rate={args.rate}", f"--duration={args.seconds}s", "--warmup=200ms"]
    command.append("--no-events")
    report = json.loads(subprocess.check_output([*command, "--ratio=get=1,set=1", "--format=json"]))
    return {
        one["operation"].upper(): {name: one["latency_us"][name] for name in PERCENTILES}
        for one in report["by_operation"]
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="of one measurement")
    parser.add_argument("--rate", type=int, default=10_000, help="requests per second")
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    rounds = defaultdict(list)
    with (
        one_shard(args.piccolo, "--replicas=1") as node,
        # Otherwise the leaders would gather between two rounds.
        cluster(args.piccolo, 3, (*ONE_SHARD, "--leader-placement=spread")) as nodes,
        redis_server() as redis,
    ):
        servers = {"one replica": node, "three replicas": nodes[0], "redis": redis}
        for server in servers.values():
            load_keys(server, args.keys)
        for _ in range(args.rounds):
            for name, server in servers.items():
                for command, percentiles in measure(args, server).items():
                    for percentile, micros in percentiles.items():
                        workload = f"{command}, {percentile.replace('_', '.')}"
                        samples.record(workload, name, latency_us=micros)
                        rounds[workload, name].append(micros)
    for workload in dict.fromkeys(workload for workload, _ in rounds):
        medians = (f"{name} {median(rounds[workload, name]):.0f}" for name in servers)
        print(f"{workload}, us: {', '.join(medians)}")


if __name__ == "__main__":
    main()
