"""The sections of the page: the benchmarks that each runs, and the tables that it shows."""

import dataclasses
import shlex
from collections.abc import Sequence

from tests.bench.deployed import local_read_results
from tests.bench.deployed.cells import PLACEMENTS
from tests.bench.deployed.results import (
    DATABASE_16,
    FAULT_TABLE,
    SIX_NODES,
    WORKLOAD_SUMMARIES,
    queue_table,
    round_trip_tables,
)
from tests.bench.replicated import PORTS
from tests.bench.report.tables import Column, Table, figure, ratio


@dataclasses.dataclass(frozen=True)
class Run:
    # A name in the catalog.
    benchmark: str
    flags: str
    # With --quick these follow `flags`, and so override them.
    quick_flags: str

    def command(self, is_quick: bool) -> list[str]:
        flags = f"{self.flags} {self.quick_flags}" if is_quick else self.flags
        return ["tests/bench/run", self.benchmark, "--", *shlex.split(flags)]


@dataclasses.dataclass(frozen=True)
class Section:
    runs: Sequence[Run]
    tables: Sequence[Table]


CPU = [
    figure("Piccolo, us", "piccolo", "cpu_us"),
    figure("Valkey, us", "redis", "cpu_us"),
    ratio("CPU ratio", "piccolo", "cpu_us"),
]
THROUGHPUT = [
    figure("Piccolo, ops/s", "piccolo", "per_second", 0),
    figure("Valkey, ops/s", "redis", "per_second", 0),
    ratio("throughput ratio", "piccolo", "per_second"),
]
COMMANDS = [
    *CPU[:2],
    figure("Redis, us", "second redis", "cpu_us"),
    ratio("ratio to Valkey", "piccolo", "cpu_us"),
    ratio("ratio to Redis", "piccolo", "cpu_us", baseline="second redis"),
]
REPLICATED = [
    figure("Valkey Cluster, us", "redis", "cpu_us"),
    *(figure(f"{port}, us", port, "cpu_us") for port in PORTS),
    *(ratio(f"{port}, ratio", port, "cpu_us") for port in PORTS),
]
RESIDENT = [
    figure("Piccolo, bytes", "piccolo", "resident_bytes", 0),
    figure("Valkey, bytes", "redis", "resident_bytes", 0),
    ratio("ratio", "piccolo", "resident_bytes"),
]
LOGGED = [
    figure("median, bytes", "piccolo", "logged_bytes", 0),
    figure("maximum, bytes", "piccolo", "logged_bytes", 0, summary=max),
]
WITHOUT_DISK = [
    figure("Piccolo without disk, us", "no disk", "cpu_us"),
    ratio("ratio to that", "piccolo", "cpu_us", baseline="no disk"),
]
LATENCY = [
    figure("Valkey, us", "redis", "latency_us", 0),
    figure("one replica, us", "one replica", "latency_us", 0),
    ratio("ratio", "one replica", "latency_us"),
    figure("three replicas, us", "three replicas", "latency_us", 0),
    ratio("ratio", "three replicas", "latency_us"),
]
CACHE_CAPACITY = [
    figure("keys", "piccolo", "keys", 0),
    figure("ratio to 3 nodes", "piccolo", "growth"),
]
CACHE_FAILOVER = [
    figure("until all keys answer, s", "piccolo", "seconds"),
    figure("longest read, s", "piccolo", "read_seconds"),
]
REBALANCING = [
    figure("total, s", "piccolo", "seconds", 1),
    figure("migrating, s", "piccolo", "migrating_seconds", 1),
    figure("CPU per migrated key, us", "piccolo", "cpu_us", 1),
    figure("replicas migrated / minimum", "piccolo", "over_minimum"),
    figure("errors", "piccolo", "errors", 0),
    figure("p99.9, ms", "piccolo", "p99_9_ms", 1),
    figure("maximum, ms", "piccolo", "max_ms", 0),
    figure("CPU steal, ms", "piccolo", "stolen_ms", 0),
]
BUSY_SERVERS = {"Piccolo": "piccolo", "Valkey Cluster": "redis"}
ROUND_TRIPS = "--rows get set multi-2 multi-one-hot job --rounds 5"
ROUND_TRIP_TIMES, _, LED_SLOTS = round_trip_tables([*PLACEMENTS.values(), SIX_NODES])
TINY = "--rounds 1 --keys 2000 --calls 5000"
BRIEF = "--rounds 1 --seconds 0.1 --warm-up-seconds 0"


def _busy_rebalancing(server: str) -> list[Column]:
    return [
        figure("requests/s", server, "per_second", 0),
        figure("duration, s", server, "seconds", 1),
        figure("replicas moved, %", server, "moved_percent", 0),
        figure("p99 of the worst second, ms", server, "p99_ms", 0),
        figure("longest request, ms", server, "max_ms", 0),
        figure("in any round, ms", server, "max_ms", 0, summary=max),
        figure("errors in all rounds", server, "errors", 0, summary=sum),
    ]


# Each name is a placeholder in performance.template.
SECTIONS = {
    "round-trips": Section(
        [
            Run(
                "deployed",
                f"round-trips --baselines {ROUND_TRIPS}",
                "--rounds 1 --warm-up-seconds 1 --rows get set multi-2",
            ),
            Run(
                "deployed",
                f"round-trips --nodes 6 --clients spread {ROUND_TRIPS}",
                "--rounds 1 --warm-up-seconds 1 --rows get set",
            ),
        ],
        [ROUND_TRIP_TIMES, LED_SLOTS],
    ),
    "deployed": Section(
        [
            Run(
                "deployed",
                "get set multi-2 job --spread --shards 1 --rounds 3 --seconds 0.4",
                BRIEF,
            )
        ],
        WORKLOAD_SUMMARIES,
    ),
    "local-reads": Section(
        [
            Run(
                "deployed",
                "local-reads --keys 30000 --rounds 3 --seconds 0.4",
                "--keys 2000 --rounds 1",
            )
        ],
        local_read_results.TABLES,
    ),
    "job-queues": Section(
        [
            Run("deployed", "celery rq --rounds 3 --seconds 1", BRIEF),
            Run("deployed", "sidekiq bullmq --rounds 3 --seconds 1 --warm-up-seconds 1", BRIEF),
            Run("deployed", "bullmq-prefix --nodes 6 --rounds 3 --seconds 1", BRIEF),
        ],
        [queue_table(DATABASE_16)],
    ),
    "one-node": Section(
        [Run("cluster", "--nodes 1 --replicas 1 --keys 1000000 --calls 150000 --rounds 3", TINY)],
        [Table("workload", CPU + THROUGHPUT)],
    ),
    "commands": Section(
        [Run("commands", "--keys 100000 --calls 48000 --rounds 3", TINY)],
        [Table("command", COMMANDS)],
    ),
    "replicated": Section(
        [Run("replicated", "--nodes 3 6 12 --keys 100000 --calls 60000 --rounds 3", TINY)],
        [Table("workload", REPLICATED)],
    ),
    "cache": Section(
        [Run("cache", "--nodes 3 6 --keys 100000 --calls 300000 --rounds 3", TINY)],
        [Table("workload", CPU), Table("cache", CACHE_CAPACITY), Table("fault", CACHE_FAILOVER)],
    ),
    "persistence": Section(
        # Fewer calls would not fill the WAL enough to start a rewrite.
        [Run("disk", "cost --calls 2500000 --rounds 1", "--set-keys 2000 --calls 5000")],
        [Table("workload", CPU + WITHOUT_DISK)],
    ),
    "latency": Section(
        [
            Run(
                "latency",
                "--keys 100000 --rate 5000 --seconds 2 --rounds 3",
                "--rounds 1 --rate 200 --keys 2000",
            )
        ],
        [Table("command, percentile", LATENCY)],
    ),
    "memory": Section(
        [
            Run(
                "memory",
                "--sizes 8 42 216 1120 5815 --rounds 3",
                "--keys 20000 --sizes 216 --rounds 1",
            )
        ],
        [Table("value size", RESIDENT)],
    ),
    "collections": Section(
        [
            Run(
                "collections",
                "--memory-only --kinds hash list set 'sorted set'",
                "--elements 10000",
            )
        ],
        [Table("memory per element", RESIDENT)],
    ),
    "json": Section(
        [Run("documents", "--rounds 5", "--rounds 1 --calls 100 --stored-mb 2")],
        [
            Table("operation", CPU),
            Table("memory per document", RESIDENT),
            Table("WAL per changed field", LOGGED),
        ],
    ),
    "tls": Section(
        [
            Run(
                "tls",
                "--keys 100000 --calls 200000 --rounds 3 --sizes 4000",
                f"{TINY} --connections 50",
            )
        ],
        [Table("workload", CPU), Table("idle connection", RESIDENT)],
    ),
    "rest": Section(
        [Run("rest", "--secs 1 --rounds 3", "--rounds 1")],
        [Table("request", CPU + THROUGHPUT)],
    ),
    "failover": Section([Run("deployed", "faults --rounds 5", "--rounds 1")], [FAULT_TABLE]),
    "rebalancing": Section(
        [
            Run(
                "moves",
                "--keys 500000 --rate 2000 --seconds 25",
                "--keys 20000 --rate 200 --seconds 40",
            )
        ],
        [Table("change", REBALANCING)],
    ),
    "busy-rebalancing": Section(
        [
            Run(
                "busy-moves",
                "--keys 1000000 --percent 40 --rounds 3",
                "--keys 20000 --percent 5 --seconds 1 --rounds 1 --rebalance-seconds 2",
            )
        ],
        [Table(name, _busy_rebalancing(server)) for name, server in BUSY_SERVERS.items()],
    ),
}
