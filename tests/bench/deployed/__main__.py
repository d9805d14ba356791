"""Measures three nodes with data directories, with a delay between all hosts. Needs root.

  workloads   rates and latencies beside one Valkey, and beside Valkey with replicas and WAIT 1
  queues      job queues in database 0 beside database 16; needs `tests/setup --full`
  overload    transactions on one hot key from 16 and from 400 clients

Exits with 1 if a figure misses its floor. The floors assume the default round trip, and an
otherwise idle machine. The data directories are in TMPDIR.
"""

import argparse
import contextlib
import itertools
import math
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.bench import samples
from tests.bench.deployed import clients, overload, queues, results, servers
from tests.bench.deployed.network import Host, delayed_network
from tests.bench.deployed.operations import WORKLOADS
from tests.bench.samples import Sample
from tests.harness import goals
from tests.harness.packages import require_programs
from tests.harness.project import PICCOLO, REDIS_SERVER, TARGET

HOSTS = 3
FSYNCS = 5
WARM_UP_SECONDS = 0.05
LIBRARIES = {library.lower(): library for library in queues.PROGRAMS}
PARTS = {"workloads": [*WORKLOADS], "queues": [*LIBRARIES], "overload": ["overload"]}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.bench.deployed",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add, known = parser.add_argument, [*PARTS, *WORKLOADS, *LIBRARIES]
    add("names", nargs="*", metavar="NAME", help=f"run only these: {', '.join(known)}")
    add("--piccolo", default=str(PICCOLO), metavar="PROGRAM")
    add("--valkey", default=REDIS_SERVER, metavar="PROGRAM", help="default: %(default)s")
    add("--target", type=Path, default=TARGET, help="where tests/setup installs")
    shards = "default: both; queues and overload use the first"
    add("--shards", type=int, nargs="+", choices=(1, 2), default=[1, 2], help=shards)
    add("--round-trip-us", type=int, default=1000, help="default: %(default)s")
    add("--rounds", type=int, default=5, help="default: %(default)s")
    add("--seconds", type=float, help="of one measurement; default: 0.4, queues 1, overload 2")
    add("--exit-zero", action="store_true", help="only print a missed floor")
    args = parser.parse_args()
    if unknown := [name for name in args.names if name not in known]:
        parser.error(f"nothing is called {unknown[0]}: see --help")
    if args.rounds < 1 or not (args.seconds is None or 0 < args.seconds < math.inf):
        parser.error("--rounds and --seconds must be positive")
    if args.round_trip_us < 0:
        parser.error("--round-trip-us must not be negative")
    args.names = {one for name in args.names or PARTS for one in PARTS.get(name, [name])}
    args.workloads = [WORKLOADS[name] for name in WORKLOADS if name in args.names]
    return args


def measure_disk() -> Sample:
    """Transactions across slots wait for fsyncs, so their rates depend on this figure."""
    seconds = []
    with tempfile.TemporaryFile(buffering=0) as file:
        for _ in range(FSYNCS):
            began = time.monotonic()
            file.write(bytes(100))
            os.fdatasync(file)
            seconds.append(time.monotonic() - began)
    figures = {"fsync_ms": statistics.median(seconds) * 1000}
    return Sample(workload="append and fsync", server="disk", figures=figures)


def measure_workloads(args: argparse.Namespace, hosts: Sequence[Host]) -> Iterator[Sample]:
    launchers = {results.SHARDS[n]: servers.piccolo(args.piccolo, hosts, n) for n in args.shards}
    launchers[results.VALKEY] = servers.valkey(args.valkey, hosts[:1])
    launchers[results.VALKEY_WAIT] = servers.valkey(args.valkey, hosts)
    with contextlib.ExitStack() as stack:
        started = [(name, stack.enter_context(launcher)) for name, launcher in launchers.items()]
        cases = itertools.product(range(args.rounds), args.workloads, results.CLIENTS)
        for number, workload, count in cases:
            yield measure_disk()
            for name, deployment in reversed(started) if number % 2 else started:
                operation = workload.with_wait() if deployment.needs_wait else workload
                # A single client uses the next node in each round: only one leads a hot key.
                addresses = deployment.addresses_for(count, first=number)
                figures = clients.run(operation, addresses, WARM_UP_SECONDS, args.seconds or 0.4)
                subject = results.subject(name, count)
                yield Sample(workload=workload.title, server=subject, figures=figures)


def measure(args: argparse.Namespace, hosts: Sequence[Host]) -> Iterator[Sample]:
    libraries = [LIBRARIES[name] for name in LIBRARIES if name in args.names]
    programs = {library: queues.command(library, args.target) for library in libraries}
    if args.workloads:
        yield from measure_workloads(args, hosts)
    if programs or "overload" in args.names:
        with servers.piccolo(args.piccolo, hosts, args.shards[0]) as cluster:
            for library, program in programs.items():
                yield from queues.measure(library, program, cluster, args.rounds, args.seconds or 1)
            if "overload" in args.names:
                yield from overload.measure(cluster, args.rounds, args.seconds or 2)


def main() -> None:
    args, measured = parse(), []
    require_programs("cc", "ip", args.piccolo, *([args.valkey] if args.workloads else []))
    with (
        tempfile.TemporaryDirectory() as folder,
        delayed_network(HOSTS, args.round_trip_us, Path(folder)) as hosts,
    ):
        for sample in measure(args, hosts):
            measured.append(sample)
            workload, server, figures = sample["workload"], sample["server"], sample["figures"]
            samples.record(workload, server, **figures)
            shown = (f"{name} {value:.1f}" for name, value in figures.items() if value)
            print(f"{workload} ({server}): {', '.join(shown)}", file=sys.stderr)
    for table in (*results.WORKLOAD_TABLES, results.QUEUE_TABLE, results.OVERLOAD_TABLE):
        if table.rows(measured):
            print(table.render(measured), end="\n\n")
    floors = dict(results.floors(measured))
    for what, is_met in floors.items():
        goals.holds(what, is_met)
    sys.exit(0 if args.exit_zero or all(floors.values()) else 1)


if __name__ == "__main__":
    main()
