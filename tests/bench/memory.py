"""Resident memory per key over a range of value sizes, compared with redis-server.

Writes keys of 16 bytes to one node and to redis-server, and divides the growth of each process by
the number of keys. Every measurement gets a new server, so that no freed memory is reused. The
rounds use from all to about half of the keys, because the load of a hash table depends on their
number. The goals are for Valkey 9.1 in PICCOLO_REDIS_SERVER.

  python3 -m tests.bench.memory [--keys 400000] [--rounds 5] [--sizes 100 10..3000]
"""

import argparse
import contextlib
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import mean

from tests.bench.samples import Rounds
from tests.bench.subjects import one_shard
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.usage import resident

# A geometric series from 8 to 20,000. Its step is no simple fraction of a doubling, so the sizes
# fall evenly within the size classes of any allocator, as round numbers do not.
SIZES = [str(round(8 * 2500 ** (step / 19))) for step in range(20)]
# A new node waits longer than its round takes, and a busy CPU does not affect memory.
CONCURRENT_ROUNDS_MAX = 5
MEAN_RATIO_MAX = 0.9
RATIO_MAX = 1.0


def bytes_per_key(args: argparse.Namespace, server: Server, size: str, keys: int) -> float:
    load = [args.loadgen, "load", f"127.0.0.1:{server.port}", f"--keys={keys}"]
    # One connection, so that buffers are a negligible part of the growth.
    load += [f"--value-size={size}", "--connections=1", "--pipeline=256"]
    before = resident(server)
    subprocess.run(load, check=True, stdout=subprocess.DEVNULL)
    with contextlib.closing(server.connect()) as client:
        assert client.call("DBSIZE") == b"%d" % keys, f"{server.name} lacks keys"
    return (resident(server) - before) / keys


def measure_round(args: argparse.Namespace, size: str, number: int) -> dict[str, float]:
    value_bytes = mean(int(bound) for bound in size.split(".."))
    keys_max = min(args.keys, (args.data_mib << 20) / max(value_bytes, 1))
    keys = round(keys_max / 2 ** (number / args.rounds))
    with one_shard(args.piccolo, "--replicas=1") as node, redis_server() as redis:
        servers = {"piccolo": node, "redis": redis}
        return {name: bytes_per_key(args, server, size, keys) for name, server in servers.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--loadgen", default=LOADGEN)
    parser.add_argument("--keys", type=int, default=400_000, help="at most")
    parser.add_argument("--data-mib", type=int, default=128, help="of values, at most")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--sizes", nargs="+", default=SIZES, help="of values: N or MIN..MAX")
    args = parser.parse_args()
    rounds, ratios = Rounds("resident_bytes"), []
    for size in args.sizes:
        workload = f"{size} bytes"
        with ThreadPoolExecutor(CONCURRENT_ROUNDS_MAX) as pool:
            for figures in pool.map(partial(measure_round, args, size), range(args.rounds)):
                for server, figure in figures.items():
                    rounds.add(workload, server, figure)
        ratios.append(rounds.ratio(workload, "piccolo", "redis"))
        print(f"{rounds.describe(workload)}: {ratios[-1]:.3f}", flush=True)
    goals.at_most("mean ratio", mean(ratios), MEAN_RATIO_MAX)
    goals.at_most("highest ratio", max(ratios), RATIO_MAX)


if __name__ == "__main__":
    main()
