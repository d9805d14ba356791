"""CPU and memory of hashes, lists, sets and sorted sets, compared with redis-server.

One shard, no replication, 50 connections of redis-benchmark. Names and values have 16 bytes. Each
round measures both servers; a ratio is the median of the rounds' ratios. Every kind and size gets
new servers, so that no freed memory is reused.

  python3 -m tests.bench.collections [--rounds 5] [--elements 1000000]
"""

import argparse
import contextlib
import random
import time
from functools import partial
from statistics import median

from tests.bench import samples
from tests.bench.subjects import one_shard
from tests.harness.nodes import redis_server
from tests.harness.project import PICCOLO
from tests.harness.resp import encode
from tests.harness.usage import microseconds, resident

VALUE = "v" * 16
# redis-benchmark puts a number of 12 digits in place of this.
ANY = "__rand_int__"
SMALL = 10
# For filling collections: elements per command, and commands in flight.
LOT = 1000
PIPELINE = 10
# By pipeline depth: calls per measurement, as a fraction of a large collection's elements.
CALLS = {1: 0.04, 16: 0.2}
# By kind: the command that adds elements, and its arguments for one name.
KINDS = {
    "hash": ("HSET", lambda name: (name, VALUE)),
    "list": ("RPUSH", lambda name: (name,)),
    "set": ("SADD", lambda name: (name,)),
    "sorted set": ("ZADD", lambda name: (random.randrange(1_000_000), name)),
}
# The first collection that is filled.
KEY = "{0}"
# By kind: a workload, and the range of its random names as a multiple of the stored names.
LOADS = {
    "hash": {
        "HGET": (f"HGET {KEY} name{ANY}", 1),
        "HSET": (f"HSET {KEY} name{ANY} data{ANY}", 1),
    },
    "list": {"LPUSH": (f"LPUSH {KEY} name{ANY}", 1), "LPOP": (f"LPOP {KEY}", 1)},
    "set": {"SADD of a new member": (f"SADD {KEY} name{ANY}", 100)},
    "sorted set": {
        "ZADD of a new score": (f"ZADD {KEY} {ANY} name{ANY}", 1),
        "ZRANGE 0 9": (f"ZRANGE {KEY} 0 9", 1),
    },
}


@contextlib.contextmanager
def both(piccolo):
    with one_shard(piccolo) as node, redis_server() as redis:
        yield [node, redis]


def filling(kind, size, elements):
    """The commands that create collections of one size, with `elements` elements in total."""
    verb, words = KINDS[kind]
    lots = [range(first, min(first + LOT, size)) for first in range(0, size, LOT)]
    lots = [[word for number in lot for word in words(f"name{number:012}")] for lot in lots]
    return [encode(verb, f"{{{key}}}", *lot) for key in range(elements // size) for lot in lots]


def fill(server, commands, elements):
    """Runs the commands. Returns the growth of the server's resident bytes per element."""
    client, before = server.connect(), resident(server)
    for first in range(0, len(commands), PIPELINE):
        lot = commands[first : first + PIPELINE]
        client.socket.sendall(b"".join(lot))
        for _ in lot:
            client.reply()
    return (resident(server) - before) / elements


def milliseconds(server, command):
    """Milliseconds for a command on a copy of the collection, plus a PING sent after it."""
    client = server.connect()
    assert client.call("COPY", KEY, f"{KEY}copy") == b"1"
    began = time.perf_counter()
    client.call(*command.split())
    client.call("PING")
    spent = time.perf_counter() - began
    client.call("DEL", f"{KEY}renamed")
    return spent * 1000


def row(servers, workload, unit, rounds, measure):
    figures = [[measure(server) for server in servers] for _ in range(rounds)]
    for ours, theirs in figures:
        samples.record(workload, "piccolo", **{unit: ours})
        samples.record(workload, "redis", **{unit: theirs})
    ours, theirs = map(median, zip(*figures, strict=True))
    ratio = median(one / other for one, other in figures)
    print(f"| {workload} | {unit} | {ours:.2f} | {theirs:.2f} | {ratio:.2f} |", flush=True)


def report(servers, kind, size, args):
    of, commands = f"{kind} of {size:,}", filling(kind, size, args.elements)
    measure = partial(fill, commands=commands, elements=args.elements)
    row(servers, of, "resident_bytes", 1, measure)
    if size > SMALL:
        for command in (f"RENAME {KEY}copy {KEY}renamed", f"DEL {KEY}copy"):
            measure = partial(milliseconds, command=command)
            row(servers, f"{of}: {command.split()[0]}", "ms", min(args.rounds, 3), measure)
    elif kind != "hash":
        return
    for name, (command, spread) in LOADS[kind].items():
        for pipeline in args.pipelines:
            load = f"-P {pipeline} -r {size * spread} {command}"
            measure = partial(microseconds, calls=int(args.elements * CALLS[pipeline]), load=load)
            row(servers, f"{of}: {name}, pipeline {pipeline}", "cpu_us", args.rounds, measure)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--elements", type=int, default=1_000_000)
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--pipelines", nargs="+", type=int, choices=CALLS, default=CALLS)
    args = parser.parse_args()
    print("| workload | unit | piccolo | redis-server | ratio |\n|---|---|---:|---:|---:|")
    for kind in args.kinds:
        for size in (SMALL, args.elements):
            with both(args.piccolo) as servers:
                report(servers, kind, size, args)


if __name__ == "__main__":
    main()
