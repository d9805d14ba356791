"""The tables of the samples, and the floors that they must reach. No I/O."""

from collections.abc import Iterator, Sequence

from tests.bench.deployed import local_read_results
from tests.bench.deployed.cells import PLACEMENTS, ROWS, SPREAD, with_size
from tests.bench.deployed.operations import WORKLOADS
from tests.bench.report.tables import Column, Table, figure, ratio
from tests.bench.samples import Sample

CLIENTS = (1, 16)
OVERLOAD_CLIENTS = (16, 400)
SHARDS = {1: "one shard", 2: "two shards"}
VALKEY, VALKEY_WAIT = "one Valkey", "Valkey with WAIT"
VALKEY_WITHOUT_WAIT = "Valkey"
BASELINES = (VALKEY_WITHOUT_WAIT, VALKEY_WAIT, "Redis with WAIT")
# The `server` of all samples of faults, so that each subject gets its own row.
FAULTS = "faults"
CRASH, PARTITION = "crash", "partition"
# The subjects of a fault. The times are those of cluster-node-timeout.
PICCOLO, SHORT_TIMEOUT, DEFAULT_TIMEOUT = "Piccolo", "Valkey with 1 s", "Valkey with 15 s"
SIX_NODES = with_size(SPREAD, 6)
# The `server` of a job queue's sample, and the baselines with which it can be compared.
DATABASE_0 = "database 0"
DATABASE_16, SPREAD_LEADERS, OTHER_PICCOLO = "database 16", "spread leaders", "other Piccolo"

# The least rate relative to one Valkey, for each number of CLIENTS.
WORKLOAD_FLOORS = {
    "get": (0.5, 0.5),
    "set": (0.3, 0.3),
    "multi-2": (0.15, 0.09),
    "multi-hot": (0.16, 0.1),
    "multi-two-hot": (0.13, 0.06),
    "multi-one-hot": (0.13, 0.06),
    "20-multis": (0.13, 0.11),
    "job": (0.28, 0.3),
}
# Their floors also apply with two shards.
HOT_WORKLOADS = ("multi-hot", "multi-two-hot", "multi-one-hot", "job")
# The least rate relative to database 16.
QUEUE_FLOORS = {"Sidekiq": 0.2, "Celery": 0.6, "RQ": 0.6, "BullMQ": 0.8, "BullMQ, own prefix": 0.3}
# The script's time relative to its calls as one MULTI, at any number of nodes.
SCRIPT_RATIO_MAX = 2.5
OVERLOAD_FLOOR = 0.8
UNRELATED_MS_MAX = 250


def subject(server: str, clients: int) -> str:
    """The `server` of a workload's sample."""
    return f"{server}, {_counted(clients)}"


def fault_row(fault: str, server: str) -> str:
    """The `workload` of a fault's sample."""
    return f"{fault}, {server}"


def rate(heading: str, server: str, clients: int) -> Column:
    return figure(heading, subject(server, clients), "per_second", 0)


def rate_ratio(heading: str, server: str, baseline: str, clients: int) -> Column:
    return ratio(heading, subject(server, clients), "per_second", subject(baseline, clients))


def round_trips(server: str) -> Column:
    return figure(server, server, "round_trips")


def round_trip_tables(ours: Sequence[str]) -> list[Table]:
    subjects = (*ours, *BASELINES)
    return [
        Table("round trips", [*map(round_trips, subjects)]),
        Table("ops/s", [figure(name, name, "per_second", 0) for name in subjects]),
        Table("slots led, %", [figure(name, name, "led_percent", 0) for name in ours]),
    ]


def queue_table(baseline: str) -> Table:
    rates = [figure(f"{name}, jobs/s", name, "per_second", 0) for name in (DATABASE_0, baseline)]
    led = figure("slots led, %", DATABASE_0, "led_percent", 0)
    return Table("library", [*rates, _queue_ratio(baseline), led])


def floors(samples: Sequence[Sample]) -> Iterator[tuple[str, bool]]:
    """Describes each floor that the samples cover, with whether it is met."""
    measured = {(sample["workload"], sample["server"]) for sample in samples}
    for workload, server, column, floor in _ratio_floors():
        if (workload, server) in measured:
            # A baseline without successes gives no ratio.
            value = column.value([one for one in samples if one["workload"] == workload]) or 0
            yield f"{workload} ({server}): {value:.3f}, floor {floor}", value >= floor
    yield from _round_trip_floors(samples)
    yield from _script_floors(samples)
    yield from local_read_results.floors(samples)
    if (wait := _UNRELATED.value(samples)) is not None:
        text = f"longest wait of other keys: {wait:.0f} ms, limit {UNRELATED_MS_MAX}"
        yield text, wait < UNRELATED_MS_MAX
    ours = [fault_row(fault, PICCOLO) for fault in (CRASH, PARTITION)]
    if lost := [sample["figures"]["lost"] for sample in samples if sample["workload"] in ours]:
        yield f"Piccolo has lost {sum(lost):.0f} acknowledged writes", not any(lost)
    if any(sample["figures"].get("slow_nodes") for sample in samples):
        yield "a node was slow, and gave up its slots: repeat on an idle machine", False
    if failures := sum(sample["figures"].get("failures", 0) for sample in samples):
        yield f"{failures} wrong replies, or errors other than BUSY", False


def _round_trip_floors(samples: Sequence[Sample]) -> Iterator[tuple[str, bool]]:
    for row in ROWS.values():
        own = [sample for sample in samples if sample["workload"] == row.title]
        for placement, most in zip(PLACEMENTS.values(), row.floors or (), strict=False):
            if (value := round_trips(placement).value(own)) is not None:
                text = f"{row.title} ({placement}): {value:.2f} round trips, at most {most}"
                yield text, value <= most


def _script_floors(samples: Sequence[Sample]) -> Iterator[tuple[str, bool]]:
    scripts, transactions = (
        [sample for sample in samples if sample["workload"] == ROWS[name].title]
        for name in ("job", "job-multi")
    )
    for server in sorted({sample["server"] for sample in scripts} - {*BASELINES}):
        script, transaction = map(round_trips(server).value, (scripts, transactions))
        if script and transaction:
            value = script / transaction
            text = f"script over its MULTI ({server}): {value:.2f}, at most {SCRIPT_RATIO_MAX}"
            # A MULTI without successes takes infinitely long, and gives 0.
            yield text, 0 < value <= SCRIPT_RATIO_MAX


def _queue_ratio(baseline: str) -> Column:
    return ratio("ratio", DATABASE_0, "per_second", baseline)


def _ratio_floors() -> Iterator[tuple[str, str, Column, float]]:
    for name, least in WORKLOAD_FLOORS.items():
        for server in SHARDS.values() if name in HOT_WORKLOADS else [SHARDS[1]]:
            for clients, floor in zip(CLIENTS, least, strict=True):
                column = rate_ratio("", server, VALKEY, clients)
                yield WORKLOADS[name].title, subject(server, clients), column, floor
    for library, floor in QUEUE_FLOORS.items():
        yield library, DATABASE_16, _queue_ratio(DATABASE_16), floor
    yield _counted(OVERLOAD_CLIENTS[1]), "overload", _OVERLOAD_RATIO, OVERLOAD_FLOOR


def _counted(clients: int) -> str:
    return "1 client" if clients == 1 else f"{clients} clients"


def _rates(clients: int) -> Table:
    columns = [rate(server, server, clients) for server in (*SHARDS.values(), VALKEY, VALKEY_WAIT)]
    pairs = ((SHARDS[1], VALKEY), (SHARDS[2], VALKEY), (SHARDS[1], VALKEY_WAIT))
    columns += [rate_ratio(f"{ours} / {theirs}", ours, theirs, clients) for ours, theirs in pairs]
    return Table(f"ops/s with {_counted(clients)}", columns)


def _latencies(clients: int) -> Table:
    columns = [
        figure(f"{server}, {percentile}", subject(server, clients), f"{percentile}_ms", 1)
        for server in (*SHARDS.values(), VALKEY_WAIT)
        for percentile in ("p50", "p99")
    ]
    return Table(f"ms with {_counted(clients)}", columns)


def _summary(clients: int) -> Table:
    servers = {"Piccolo": SHARDS[1], VALKEY: VALKEY, VALKEY_WAIT: VALKEY_WAIT}
    columns = [rate(f"{name}, ops/s", server, clients) for name, server in servers.items()]
    columns += [
        figure(f"{name}, p99, ms", subject(server, clients), "p99_ms", 1)
        for name, server in servers.items()
    ]
    return Table(_counted(clients), columns)


_OVERLOAD_RATIO = figure("ratio", "overload", "ratio")
_UNRELATED = figure("other keys, maximum, ms", "overload", "unrelated_ms", 0, summary=max)
_DISK = Table("disk", [figure("p50, ms", "disk", "fsync_ms")])

WORKLOAD_TABLES = [*map(_rates, CLIENTS), *map(_latencies, CLIENTS), _DISK]
WORKLOAD_SUMMARIES = [_summary(max(CLIENTS)), _DISK]
FAULT_TABLE = Table(
    "fault, server",
    [
        figure("faults", FAULTS, "seconds", 0, summary=len),
        figure("writes/s", FAULTS, "per_second", 0),
        figure("median failover, s", FAULTS, "seconds"),
        figure("longest, s", FAULTS, "seconds", summary=max),
        figure("forwarded write, s", FAULTS, "forwarded_seconds"),
        figure("lost writes, all faults", FAULTS, "lost", 0, summary=sum),
    ],
)
OVERLOAD_TABLE = Table(
    "load",
    [
        figure("successes/s", "overload", "per_second", 0),
        _OVERLOAD_RATIO,
        figure("p50, ms", "overload", "p50_ms", 0),
        figure("p99, ms", "overload", "p99_ms", 0),
        figure("BUSY/s", "overload", "busy_per_second", 0),
        figure("timeouts in all rounds", "overload", "timeouts", 0, summary=sum),
        _UNRELATED,
    ],
)
