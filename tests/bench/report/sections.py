"""The sections of the page: the benchmarks that each runs, and the tables that it shows."""

import dataclasses
import shlex
from collections.abc import Sequence

from tests.bench.deployed import local_read_results
from tests.bench.deployed.results import (
    OVERLOAD_TABLE,
    QUEUE_TABLE,
    ROUND_TRIP_TABLES,
    WORKLOAD_TABLES,
)
from tests.bench.report.tables import Table, figure, ratio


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
TAIL_LATENCY = [
    figure("Piccolo, us", "piccolo", "latency_us", 0),
    figure("Valkey, us", "redis", "latency_us", 0),
    ratio("ratio", "piccolo", "latency_us"),
]
EMPTY_STORE = [
    figure("Piccolo, ms", "piccolo", "latency_ms"),
    figure("Valkey, ms", "redis", "latency_ms"),
]
STARTUP = [
    figure("Piccolo, ms", "piccolo", "latency_ms", 1),
    figure("Valkey, ms", "redis", "latency_ms", 1),
    ratio("time ratio", "piccolo", "latency_ms"),
    figure("Piccolo, MiB", "piccolo", "resident_mib", 1),
    figure("Valkey, MiB", "redis", "resident_mib", 1),
]
SHARDS = [
    figure("one shard, us", "one shard", "cpu_us"),
    figure("two shards, us", "two shards", "cpu_us"),
    ratio("ratio", "two shards", "cpu_us", baseline="one shard"),
]
PORTS = ("cluster port", "client port", "home node")
REPLICATED = [
    figure("Valkey Cluster, us", "redis", "cpu_us"),
    *(figure(f"{port}, us", port, "cpu_us") for port in PORTS),
    *(ratio(f"{port}, ratio", port, "cpu_us") for port in PORTS),
]
IDLE_NODES = [
    figure("Piccolo, % of a core", "piccolo", "core_percent"),
    figure("Valkey, % of a core", "redis", "core_percent"),
    ratio("CPU ratio", "piccolo", "core_percent"),
    figure("Piccolo, MiB", "piccolo", "private_mib", 1),
    figure("Valkey, MiB", "redis", "private_mib", 1),
    figure("datagrams/s", "piccolo", "datagrams", 0),
]
SIMULATED = [
    figure("datagrams/s", "simulated", "datagrams", 0),
    figure("bytes/s", "simulated", "bytes", 0),
]
ELASTIC = [
    figure("seconds", "piccolo", "seconds", 1),
    figure("replicas copied / minimum", "piccolo", "over_minimum"),
    figure("acknowledged writes", "piccolo", "acknowledged", 0),
    figure("errors", "piccolo", "errors", 0),
    figure("lost", "piccolo", "lost", 0),
]
RESIDENT = [
    figure("Piccolo, bytes", "piccolo", "resident_bytes", 0),
    figure("Valkey, bytes", "redis", "resident_bytes", 0),
    ratio("ratio", "piccolo", "resident_bytes"),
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
FAILOVER = [
    figure("crashes", "piccolo", "seconds", 0, summary=len),
    figure("median, s", "piccolo", "seconds"),
    figure("maximum, s", "piccolo", "seconds", summary=max),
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
TINY = "--rounds 1 --keys 10000 --calls 20000"
BRIEF = "--rounds 1 --seconds 0.1 --warm-up-seconds 0"

# Each name is a placeholder in performance.template.
SECTIONS = {
    "round-trips": Section(
        [
            Run(
                "deployed",
                "round-trips --baselines --rounds 5 --seconds 0.4",
                "--rounds 1 --warm-up-seconds 1 --rows get set",
            )
        ],
        ROUND_TRIP_TABLES,
    ),
    "deployed": Section(
        [Run("deployed", "workloads --rounds 5 --seconds 0.4", BRIEF)], WORKLOAD_TABLES
    ),
    "local-reads": Section(
        [Run("deployed", "local-reads --keys 100000 --rounds 5", "--keys 2000 --rounds 1")],
        local_read_results.TABLES,
    ),
    "job-queues": Section([Run("deployed", "queues --rounds 5 --seconds 1", BRIEF)], [QUEUE_TABLE]),
    "overload": Section(
        [Run("deployed", "overload --rounds 5 --seconds 2", BRIEF)], [OVERLOAD_TABLE]
    ),
    "one-node": Section(
        [Run("cluster", "--nodes 1 --replicas 1 --keys 1000000 --calls 600000 --rounds 5", TINY)],
        [Table("workload", CPU + THROUGHPUT)],
    ),
    "chart": Section(
        [
            Run(
                "chart",
                "--keys 1000000 --rounds 7 --output docs/pictures/comparison.svg",
                "--keys 10000 --rounds 1 --output target/comparison.svg",
            )
        ],
        [],
    ),
    "commands": Section(
        [Run("commands", "--keys 1000000 --calls 200000 --rounds 7", TINY)],
        [Table("command", COMMANDS)],
    ),
    "tail-latency": Section(
        [Run("tail-latency", "--keys 1000000 --rate 20000 --rounds 7", "--keys 10000 --rounds 1")],
        [Table("p99 of", TAIL_LATENCY)],
    ),
    "large-values": Section(
        [Run("large-values", "--rounds 5", "--rounds 1 --mb 50")], [Table("workload", CPU)]
    ),
    "empty-store": Section(
        [Run("empty-store", "--rounds 7", "--rounds 1")], [Table("command", EMPTY_STORE)]
    ),
    "shards": Section(
        [Run("shards", "--keys 1000000 --calls 500000 --rounds 7", TINY)],
        [Table("workload", SHARDS)],
    ),
    "replicated": Section(
        [Run("replicated", "--keys 300000 --calls 200000 --rounds 7", TINY)],
        [Table("workload", REPLICATED)],
    ),
    "three-replicas": Section(
        [Run("cluster", "--nodes 3 --replicas 3 --keys 1000000 --calls 600000 --rounds 5", TINY)],
        [Table("workload", CPU + THROUGHPUT)],
    ),
    "persistence": Section(
        [Run("disk", "cost --rounds 3", "--rounds 1 --set-keys 10000 --calls 20000")],
        [Table("workload", CPU + WITHOUT_DISK)],
    ),
    "forwarding": Section(
        [
            Run(
                "forwarded",
                "--pipeline 16 --batches 30000 --rounds 5",
                "--rounds 1 --keys 2000 --batches 1000",
            )
        ],
        [Table("workload", CPU)],
    ),
    "latency": Section(
        [
            Run(
                "latency",
                "--keys 100000 --rate 10000 --seconds 2 --rounds 5",
                "--rounds 1 --rate 500 --keys 10000",
            )
        ],
        [Table("command, percentile", LATENCY)],
    ),
    "memory": Section(
        [Run("memory", "--rounds 5", "--keys 20000 --sizes 100")],
        [Table("value size", RESIDENT)],
    ),
    "startup": Section([Run("startup", "--rounds 15", "--rounds 1")], [Table("start", STARTUP)]),
    "tls": Section(
        [Run("tls", "--keys 1000000 --calls 600000 --rounds 5", f"{TINY} --connections 50")],
        [Table("workload", CPU), Table("idle connection", RESIDENT)],
    ),
    "collections": Section(
        [Run("collections", "--pipelines 16 --rounds 1", "--elements 10000")],
        [Table("memory per element", RESIDENT)],
    ),
    "rest": Section(
        [Run("rest", "--secs 1 --rounds 5", "--rounds 1")],
        [Table("request", CPU + THROUGHPUT)],
    ),
    "failover": Section(
        [
            Run("quiet", "--nodes 3 3 3 --seconds 1", "--nodes 3"),
            Run("failover", "--keys 100000 --kills 3", "--keys 2000 --kills 1"),
        ],
        [Table("killed node", FAILOVER)],
    ),
    "rebalancing": Section(
        [
            Run(
                "moves",
                "--keys 1000000 --rate 2000 --seconds 20",
                "--keys 20000 --rate 200 --seconds 40",
            )
        ],
        [Table("change", REBALANCING)],
    ),
    "cluster-size": Section(
        [
            Run("idle-nodes", "--simulated", "--nodes 3 --seconds 1 --no-simulated"),
            Run("elastic", "--nodes 100 --keys 1000000", "--nodes 5 --keys 2000"),
        ],
        [Table("nodes", IDLE_NODES), Table("simulated nodes", SIMULATED), Table("step", ELASTIC)],
    ),
}
