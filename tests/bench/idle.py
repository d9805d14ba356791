"""The memory that a server uses per idle connection.

Opens 10,000 connections, which both servers accept by default, and sends one PING on each. Prints
the growth of the server's private memory per connection, ignoring the first 500. The kernel's
socket memory is not counted.

  python3 -m tests.bench.idle [--redis]
"""

import argparse
import resource
import time

from tests.bench.subjects import node_or_redis
from tests.harness.project import PICCOLO
from tests.harness.resp import Client
from tests.harness.usage import private

ALL = 10_000
# These connections absorb the one-time allocations.
FIRST = 500


def clients(port, count):
    opened = [Client(port) for _ in range(count)]
    for client in opened:
        client.call("PING")
    time.sleep(1)
    return opened


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--redis", action="store_true", help="redis-server in place of piccolo")
    args = parser.parse_args()
    args.shards = 1
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with node_or_redis(args) as server:
        held = clients(server.port, FIRST)
        before = private(server)
        held += clients(server.port, ALL - len(held))
        each = (private(server) - before) / (ALL - FIRST)
        print(f"{len(held)} idle connections: {each:.0f} bytes each")


if __name__ == "__main__":
    main()
