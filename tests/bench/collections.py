"""CPU and memory of hashes, lists, sets and sorted sets, compared with redis-server.

One shard, no replication, 50 connections of redis-benchmark. Names and values have 16 bytes. Each
round measures both servers; a ratio is the median of the rounds' ratios. Every kind and size gets
new servers, so that no freed memory is reused. So do the shapes of job queues, of which only the
memory is measured.

  python3 -m tests.bench.collections [--rounds 5] [--elements 1000000]
"""

import argparse
import contextlib
import random
import time
from collections.abc import Iterator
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

QUEUES = "queues"
JOB_BYTES = (50, 200, 809, 10_000)
# The jobs of one size take at most this many bytes for each of `--elements`.
JOB_BYTES_PER_ELEMENT = 100
START_SECONDS = 1_800_000_000
CONSUMER = "consumer-" + "c" * 50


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


def fill(server, commands, elements, pipeline=PIPELINE):
    """Runs the commands. Returns the growth of the server's resident bytes per element."""
    client, before = server.connect(), resident(server)
    for first in range(0, len(commands), pipeline):
        lot = commands[first : first + pipeline]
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
    if args.memory_only:
        return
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


def scheduled_jobs(job_bytes: int, count: int) -> Iterator[bytes]:
    """Commands that add jobs with a common prefix, due in whole seconds of one day."""
    per_command = max(1, 20_000 // job_bytes)
    for first in range(0, count, per_command):
        words: list[object] = []
        for _ in range(first, min(first + per_command, count)):
            job = '{"queue":"mail","args":"' + random.randbytes(job_bytes // 2).hex()
            words += [START_SECONDS + random.randrange(86_400), job[:job_bytes]]
        yield encode("ZADD", KEY, *words)


def stream_entry(number: int) -> bytes:
    ranges = {"sensor": 5000, "celsius": 40, "humidity": 100, "hectopascal": 1100, "charge": 100}
    fields = [word for name, end in ranges.items() for word in (name, random.randrange(end))]
    return encode("XADD", KEY, "*", *fields, "measured_at", START_SECONDS + number)


def report_queues(args: argparse.Namespace) -> None:
    for job_bytes in JOB_BYTES:
        count = min(args.elements, args.elements * JOB_BYTES_PER_ELEMENT // job_bytes)
        measure = partial(fill, commands=list(scheduled_jobs(job_bytes, count)), elements=count)
        with both(args.piccolo) as servers:
            row(servers, f"sorted set: job of {job_bytes:,} bytes", "resident_bytes", 1, measure)
    entries = [stream_entry(number) for number in range(args.elements)]
    read = encode("XREADGROUP", "GROUP", "workers", CONSUMER, "COUNT", 100, "STREAMS", KEY, ">")
    reads = [encode("XGROUP", "CREATE", KEY, "workers", 0), *[read] * (args.elements // 100)]
    with both(args.piccolo) as servers:
        measure = partial(fill, commands=entries, elements=args.elements, pipeline=200)
        row(servers, "stream: entry of six numbers", "resident_bytes", 1, measure)
        measure = partial(fill, commands=reads, elements=args.elements)
        row(servers, "stream: pending entry", "resident_bytes", 1, measure)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--elements", type=int, default=1_000_000)
    parser.add_argument("--kinds", nargs="+", choices=[*KINDS, QUEUES], default=[*KINDS, QUEUES])
    parser.add_argument("--pipelines", nargs="+", type=int, choices=CALLS, default=CALLS)
    parser.add_argument("--memory-only", action="store_true")
    args = parser.parse_args()
    print("| workload | unit | piccolo | redis-server | ratio |\n|---|---|---:|---:|---:|")
    for kind in args.kinds:
        if kind == QUEUES:
            report_queues(args)
            continue
        for size in (SMALL, args.elements):
            with both(args.piccolo) as servers:
                report(servers, kind, size, args)


if __name__ == "__main__":
    main()
