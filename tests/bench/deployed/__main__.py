"""Measures a cluster with data directories, with a delay between all hosts. Needs root.

  round-trips  mean times divided by a PING's, with clients on one node and on all
  workloads    rates and latencies beside one Valkey, and beside Valkey with replicas and WAIT 1
  queues       job queues in database 0 beside database 16; needs `tests/setup --full`
  overload     transactions on one hot key from 16 and from 400 clients
  faults       failover time and lost writes in a crash and a partition, beside Valkey Cluster
  local-reads  95 % reads in three zones, with the setting on and off; always 3 and 6 nodes

Exits with 1 if a figure misses its floor. The floors assume the default options, and an
otherwise idle machine. The data directories are in TMPDIR.
"""

import argparse
import contextlib
import dataclasses
import itertools
import math
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from tests.bench import samples
from tests.bench.deployed import (
    cells,
    clients,
    faults,
    local_read_results,
    local_reads,
    overload,
    queues,
    results,
    round_trips,
    servers,
)
from tests.bench.deployed.cells import REPLICAS
from tests.bench.deployed.network import Host, delayed_network
from tests.bench.deployed.operations import WORKLOADS
from tests.bench.deployed.queues import LIBRARIES
from tests.bench.samples import Sample
from tests.bench.subjects import SPREAD_FLAG
from tests.harness import goals
from tests.harness.nodes import Word
from tests.harness.packages import require_programs
from tests.harness.preload import Preload
from tests.harness.project import PICCOLO, REDIS_SERVER, SECOND_REDIS_SERVER, TARGET

FSYNCS = 5
WARM_UP_SECONDS = 0.05
# The warm-ups of round-trips and queues, where leaders can gather and where they cannot.
GATHERING_SECONDS, SPREAD_SECONDS = 30, 3
PARTS = {
    "round-trips": ["round-trips"],
    "workloads": [*WORKLOADS],
    "queues": [*LIBRARIES],
    "overload": ["overload"],
    "faults": ["faults"],
    "local-reads": ["local-reads"],
}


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
    shards = "default: both; only workloads uses more than the first"
    add("--shards", type=int, nargs="+", choices=(1, 2), default=[1, 2], help=shards)
    add("--nodes", type=int, choices=range(REPLICAS, 10), default=REPLICAS, help="default: 3")
    add("--round-trip-us", type=int, default=1000, help="default: %(default)s")
    add("--rounds", type=int, default=5, help="default: %(default)s")
    seconds = "of one measurement; default: 0.4, local-reads 0.6, queues 1, overload 2"
    add("--seconds", type=float, help=seconds)
    add("--exit-zero", action="store_true", help="only print a missed floor")
    add = parser.add_argument_group("workloads").add_argument
    add("--spread", action="store_true", help="keep the leaders from gathering between rounds")
    add = parser.add_argument_group("round-trips and queues").add_argument
    add("--fsync-ms", type=int, default=2, help="least time of an fsync; default: %(default)s")
    warm_up = f"at most; default: {GATHERING_SECONDS} on three nodes, {SPREAD_SECONDS} on more"
    add("--warm-up-seconds", type=int, help=warm_up)
    baselines = parser.add_argument_group("queues, with another baseline than database 16")
    add = baselines.add_mutually_exclusive_group().add_argument
    add("--beside-spread", action="store_true", help="database 0 with --leader-placement=spread")
    add("--beside-piccolo", metavar="PROGRAM", help="database 0 of another build")
    add = parser.add_argument_group("round-trips").add_argument
    add("--rows", nargs="+", choices=cells.ROWS, default=cells.DEFAULT_ROWS)
    add("--clients", choices=cells.PLACEMENTS, help="on one node, or spread; default: both")
    add("--baselines", action="store_true", help="also Valkey, and it and Redis with WAIT 1")
    add("--redis", default=SECOND_REDIS_SERVER or "redis-server", metavar="PROGRAM")
    add = parser.add_argument_group("local-reads").add_argument
    add("--keys", type=int, default=100_000, help="at least 100; default: %(default)s")
    args = parser.parse_args()
    if args.warm_up_seconds is None:
        args.warm_up_seconds = GATHERING_SECONDS if args.nodes == REPLICAS else SPREAD_SECONDS
    if unknown := [name for name in args.names if name not in known]:
        parser.error(f"nothing is called {unknown[0]}: see --help")
    if args.rounds < 1 or not (args.seconds is None or 0 < args.seconds < math.inf):
        parser.error("--rounds and --seconds must be positive")
    if min(args.round_trip_us, args.fsync_ms, args.warm_up_seconds) < 0:
        parser.error("--round-trip-us, --fsync-ms and --warm-up-seconds must not be negative")
    if args.keys < 100:
        parser.error("--keys must be at least 100")
    args.names = {one for name in args.names or PARTS for one in PARTS.get(name, [name])}
    args.workloads = [WORKLOADS[name] for name in WORKLOADS if name in args.names]
    args.rows = [name for name in cells.ROWS if name in args.rows]
    args.placements = [it for name, it in cells.PLACEMENTS.items() if args.clients in (name, None)]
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
    with contextlib.ExitStack() as stack:
        started = []
        flags = [*servers.UNPACED, *([SPREAD_FLAG] if args.spread else [])]
        for shards in args.shards:
            launcher = servers.piccolo([args.piccolo], hosts, shards, flags=flags)
            started.append((results.SHARDS[shards], stack.enter_context(launcher)[0]))
        for name, used in ((results.VALKEY, hosts[:1]), (results.VALKEY_WAIT, hosts[:REPLICAS])):
            started.append((name, stack.enter_context(servers.valkey([args.valkey], used))))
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


def measure_round_trips(
    args: argparse.Namespace, hosts: Sequence[Host], disk: Preload
) -> Iterator[Sample]:
    groups = [it for where in args.placements for it in cells.groups(args.rows, where, args.nodes)]
    with contextlib.ExitStack() as stack:
        launcher = servers.piccolo([*disk.prefix, args.piccolo], hosts, args.shards[0], len(groups))
        clusters = list(zip(groups, stack.enter_context(launcher), strict=True))
        require_delayed_fsyncs(disk)
        baselines = {}
        if args.baselines:
            valkey, redis = (
                stack.enter_context(servers.valkey([*disk.prefix, program], hosts[:REPLICAS]))
                for program in (args.valkey, args.redis)
            )
            deployments = (dataclasses.replace(valkey, needs_wait=False), valkey, redis)
            baselines = dict(zip(results.BASELINES, deployments, strict=True))
        rows = [cells.ROWS[name] for name in args.rows]
        yield from round_trips.measure(
            rows, clusters, baselines, args.warm_up_seconds, args.rounds, args.seconds or 0.4
        )


def queue_baseline(args: argparse.Namespace) -> tuple[str, int, int]:
    """Its name, its database and the seconds of its warm-up."""
    if args.beside_piccolo:
        return results.OTHER_PICCOLO, 0, args.warm_up_seconds
    seconds = min(args.warm_up_seconds, SPREAD_SECONDS)
    if args.beside_spread:
        return results.SPREAD_LEADERS, 0, seconds
    return results.DATABASE_16, 16, seconds


def measure_queues(
    args: argparse.Namespace,
    hosts: Sequence[Host],
    disk: Preload,
    programs: Mapping[str, Sequence[Word]],
) -> Iterator[Sample]:
    name, database, warm_up_seconds = queue_baseline(args)
    other = [*disk.prefix, args.beside_piccolo or args.piccolo]
    flags = [SPREAD_FLAG] if args.beside_spread else []
    for library, program in programs.items():
        with (
            servers.piccolo([*disk.prefix, args.piccolo], hosts, args.shards[0]) as [cluster],
            servers.piccolo(other, hosts, args.shards[0], flags=flags) as [baseline],
        ):
            require_delayed_fsyncs(disk)
            subjects = [
                queues.Subject(results.DATABASE_0, cluster, 0, args.warm_up_seconds),
                queues.Subject(name, baseline, database, warm_up_seconds),
            ]
            yield from queues.measure(library, program, subjects, args.rounds, args.seconds or 1)


def require_delayed_fsyncs(disk: Preload) -> None:
    if disk.fsync_millis_min.value and not disk.fsync_millis_min.calls:
        raise SystemExit("no fsync was delayed: use a dynamically linked piccolo")


def measure_without_zones(
    args: argparse.Namespace, hosts: Sequence[Host], folder: Path
) -> Iterator[Sample]:
    programs = {name: queues.command(name, args.target) for name in LIBRARIES if name in args.names}
    disk = Preload(folder / "preload.so")
    disk.fsync_millis_min.value = args.fsync_ms
    if "round-trips" in args.names:
        yield from measure_round_trips(args, hosts, disk)
    if args.workloads:
        yield from measure_workloads(args, hosts)
    if programs:
        yield from measure_queues(args, hosts, disk, programs)
    if "overload" in args.names:
        launcher = servers.piccolo([args.piccolo], hosts, args.shards[0], flags=servers.UNPACED)
        with launcher as [cluster]:
            yield from overload.measure(cluster, args.rounds, args.seconds or 2)


def measure(args: argparse.Namespace) -> Iterator[Sample]:
    if args.names - {"faults", "local-reads"}:
        with (
            tempfile.TemporaryDirectory() as folder,
            delayed_network(args.nodes, args.round_trip_us) as network,
        ):
            yield from measure_without_zones(args, network.servers, Path(folder))
    if "faults" in args.names:
        with delayed_network(REPLICAS, args.round_trip_us) as network:
            yield from faults.measure(network, args.piccolo, args.valkey, args.rounds)
    if "local-reads" in args.names:
        options = local_reads.Options(
            piccolo=args.piccolo,
            valkey=args.valkey,
            shards=args.shards[0],
            round_trip_us=args.round_trip_us,
            keys=args.keys,
            rounds=args.rounds,
            seconds=args.seconds or 0.6,
        )
        yield from local_reads.measure(options)


def main() -> None:
    args, measured = parse(), []
    needs_valkey = args.workloads or args.names & {"faults", "local-reads"}
    require_programs("cc", "ip", args.piccolo, *([args.valkey] if needs_valkey else []))
    if args.baselines:
        require_programs(args.valkey, args.redis)
    if args.beside_piccolo:
        require_programs(args.beside_piccolo)
    for sample in measure(args):
        measured.append(sample)
        workload, server, figures = sample["workload"], sample["server"], sample["figures"]
        samples.record(workload, server, **figures)
        shown = (f"{name} {value:.2f}" for name, value in figures.items() if value)
        print(f"{workload} ({server}): {', '.join(shown)}", file=sys.stderr)
    tables = results.round_trip_tables([cells.with_size(it, args.nodes) for it in args.placements])
    tables += [*local_read_results.TABLES, *results.WORKLOAD_TABLES, results.FAULT_TABLE]
    for table in (*tables, results.queue_table(queue_baseline(args)[0]), results.OVERLOAD_TABLE):
        if table.rows(measured):
            print(table.render(measured), end="\n\n")
    floors = dict(results.floors(measured))
    for what, is_met in floors.items():
        goals.holds(what, is_met)
    sys.exit(0 if args.exit_zero or all(floors.values()) else 1)


if __name__ == "__main__":
    main()
