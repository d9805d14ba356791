"""A chart of `loadgen compare`: one node beside Valkey and Redis.

PICCOLO_REDIS_SERVER and PICCOLO_SECOND_REDIS_SERVER name the other servers.

  python3 -m tests.bench.chart --output FILE.svg
"""

import argparse
import contextlib
import subprocess

from tests.bench.subjects import load_keys, one_shard
from tests.bench.workloads import CONNECTIONS
from tests.harness.nodes import Server, redis_server
from tests.harness.project import LOADGEN, PICCOLO, REDIS_SERVER, SECOND_REDIS_SERVER, TARGET


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--output", default=TARGET / "comparison.svg")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--keys", type=int, default=1_000_000)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        servers: dict[str, Server] = {}
        for program in filter(None, [REDIS_SERVER, SECOND_REDIS_SERVER]):
            # For example "Valkey server v=9.1.0".
            name, _, version, *_ = subprocess.check_output([program, "-v"], text=True).split()
            servers[f"{name} {version[2:]}"] = stack.enter_context(redis_server(program=program))
        servers["Piccolo"] = stack.enter_context(one_shard(PICCOLO, "--replicas=1"))
        command = [str(LOADGEN), "compare", f"--repeat={args.rounds}", "--interleave", "-P16"]
        command += [f"-c{CONNECTIONS}", f"--keys={args.keys}", "--duration=1s", "--warmup=100ms"]
        for name, server in servers.items():
            load_keys(server, args.keys)
            command += [f"--target={name}=resp://127.0.0.1:{server.port}"]
            command += [f"--pid={name}={server.process.pid}"]
        subprocess.run([*command, f"--report={args.output}"], check=True)


if __name__ == "__main__":
    main()
