#!/usr/bin/env python3
"""Connections that say nothing: the memory that a server keeps for each.

Opens ten thousand, which both servers take unless told otherwise, has each say PING once, and
prints by how much the server's own memory grew for each but the first 500. What the system keeps
for its end of a connection is not counted.

  bench_idle.py --piccolo target/release/piccolo [--redis]
"""

import argparse
import resource
import time

import bench_large
from resp import Client

ALL = 10_000
# These pay for what is made once.
FIRST = 500


def private(server):
    """KiB that are this process's alone."""
    with open(f"/proc/{server.pid}/smaps_rollup") as lines:
        return sum(int(line.split()[1]) for line in lines if line.startswith("Private_"))


def clients(port, count):
    opened = [Client(port) for _ in range(count)]
    for client in opened:
        client.call("PING")
    time.sleep(1)
    return opened


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default="target/release/piccolo")
    parser.add_argument("--redis", action="store_true", help="redis-server in place of piccolo")
    args = parser.parse_args()
    args.shards = 1
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with bench_large.serving(args) as (server, port):
        held = [bench_large.connect(port)]
        held += clients(port, FIRST - len(held))
        before = private(server)
        held += clients(port, ALL - len(held))
        each = 1024 * (private(server) - before) / (ALL - FIRST)
        print(f"{len(held)} idle connections: {each:.0f} bytes each")


if __name__ == "__main__":
    main()
