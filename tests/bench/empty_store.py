"""Latency of the commands on all keys, at a node without keys, beside redis-server.

Test suites send these commands between their tests. A time includes the client's own.

  python3 -m tests.bench.empty_store [--shards 2]
"""

import argparse
import statistics
import time

from tests.bench.samples import Rounds
from tests.harness import goals
from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import Client

COMMANDS = ("DBSIZE", "FLUSHALL", "KEYS *", "SCAN 0")
CALLS_PER_ROUND = 21
MILLISECONDS_MAX = 0.3


def milliseconds(client: Client, command: str) -> float:
    began = time.perf_counter()
    client.call(*command.split())
    return (time.perf_counter() - began) * 1e3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--shards", type=int, default=1)
    args = parser.parse_args()
    rounds, flags = Rounds("latency_ms"), [f"--shards={args.shards}", "--pin=off"]
    with cluster(args.piccolo, args.nodes, flags) as nodes, redis_server() as redis:
        clients = {"piccolo": nodes[0].connect(), "redis": redis.connect()}
        for _ in range(args.rounds):
            for command in COMMANDS:
                for name, client in clients.items():
                    times = (milliseconds(client, command) for _ in range(CALLS_PER_ROUND))
                    rounds.add(command, name, statistics.median(times))
        goals.holds("one call of SCAN", clients["piccolo"].call("SCAN", 0) == [b"0", []])
    for command in COMMANDS:
        goals.at_most(rounds.describe(command), rounds.median(command, "piccolo"), MILLISECONDS_MAX)


if __name__ == "__main__":
    main()
