"""Every benchmark with its command, and the programs that it needs."""

import dataclasses
import os
import subprocess
import sys

from tests.harness.project import FLOOR, REDIS_SERVER, ROOT

# The variable that names each program, and how cargo builds it otherwise.
NODE, LOADGEN, CERIALIZER = "PICCOLO_BIN", "PICCOLO_LOADGEN", "PICCOLO_CERIALIZER"
FLOOR_SERVER = "PICCOLO_FLOOR"
WORKSPACE = ("-p", "piccolo-engine", "-p", "piccolo-loadgen", "-p", "piccolo-cerializer", "--bins")
BUILDS: dict[str, tuple[str, ...]] = dict.fromkeys((NODE, LOADGEN, CERIALIZER), WORKSPACE)
BUILDS[FLOOR_SERVER] = ("-p", "piccolo-bench", "--example", "floor")
REDIS = (REDIS_SERVER, "redis-benchmark")


@dataclasses.dataclass(frozen=True)
class Benchmark:
    about: str
    command: tuple[str, ...]
    # Keys of BUILDS, and programs on the PATH.
    needs: tuple[str, ...] = ()


def python(module: str, *flags: str) -> tuple[str, ...]:
    return (sys.executable, "-u", "-m", f"tests.{module}", *flags)


def cargo(verb: str, *flags: str) -> tuple[str, ...]:
    return ("cargo", verb, "--locked", "-p", "piccolo-bench", *flags, "--")


BENCHMARKS = {
    "redis": Benchmark(
        "CPU of GET and SET beside redis-server and a bare server",
        python("bench.redis", f"--floor={FLOOR}"),
        (NODE, FLOOR_SERVER, *REDIS),
    ),
    "commands": Benchmark("CPU of each common command", python("bench.commands"), (NODE, *REDIS)),
    "more-commands": Benchmark(
        "CPU of PFADD, GEOADD, HEXPIRE, FCALL", python("bench.more_commands"), (NODE, *REDIS)
    ),
    "startup": Benchmark(
        "time to the first SET, and memory when empty",
        python("bench.startup"),
        (NODE, REDIS_SERVER),
    ),
    "bgsave": Benchmark(
        "time, memory and latency of BGSAVE under writes",
        python("bench.bgsave"),
        (NODE, REDIS_SERVER),
    ),
    "shards": Benchmark(
        "CPU with two shards beside one", python("bench.shards"), (NODE, "redis-benchmark")
    ),
    "replicated": Benchmark(
        "CPU of 3, 6 and 12 nodes beside a Redis Cluster",
        python("bench.replicated"),
        (NODE, LOADGEN, REDIS_SERVER, "redis-cli"),
    ),
    "cache": Benchmark(
        "CPU, capacity and failover with --cache",
        python("bench.cache"),
        (NODE, LOADGEN, REDIS_SERVER, "redis-cli"),
    ),
    "cluster": Benchmark(
        "CPU and latency with three replicas", python("bench.cluster"), (NODE, LOADGEN, *REDIS)
    ),
    "latency": Benchmark(
        "latency percentiles at a fixed rate",
        python("bench.latency"),
        (NODE, LOADGEN, REDIS_SERVER),
    ),
    "memory": Benchmark("memory per key", python("bench.memory"), (NODE, LOADGEN, REDIS_SERVER)),
    "scripts": Benchmark("CPU of EVALSHA", python("bench.scripts"), (NODE, LOADGEN, *REDIS)),
    "tls": Benchmark(
        "CPU and memory over TLS", python("bench.tls"), (NODE, LOADGEN, "openssl", *REDIS)
    ),
    "script-writes": Benchmark(
        "CPU of a SET in a script", python("bench.script_writes"), (NODE, REDIS_SERVER)
    ),
    "guessing": Benchmark(
        "CPU and bytes of scripts with and without guesses", python("bench.guessing"), (NODE, "ss")
    ),
    "move-out": Benchmark(
        "the pause of writes and the memory of a move to Valkey",
        python("bench.move_out"),
        (NODE, LOADGEN),
    ),
    "small-changes": Benchmark(
        "cost of APPEND and RENAME on large values", python("bench.small_changes"), (NODE,)
    ),
    "collections": Benchmark(
        "CPU and memory of collections", python("bench.collections"), (NODE, *REDIS)
    ),
    "documents": Benchmark(
        "CPU, memory and WAL bytes of JSON beside valkey-json",
        python("bench.documents", "--exit-zero"),
        (NODE, REDIS_SERVER),
    ),
    "sizes": Benchmark("CPU of a replicated SET of 1 and 10 MiB", python("bench.sizes"), (NODE,)),
    "large-values": Benchmark(
        "CPU of GET and SET of 70 and 600 KB", python("bench.large_values"), (NODE, *REDIS)
    ),
    "large": Benchmark("memory and latency with values of 64 MiB", python("bench.large"), (NODE,)),
    "many": Benchmark("latency beside an MGET of a million keys", python("bench.many"), (NODE,)),
    "idle": Benchmark("memory of an idle connection", python("bench.idle"), (NODE,)),
    "messaging": Benchmark(
        "CPU of PUBLISH, and of LPUSH to a waiting BRPOP",
        python("bench.messaging"),
        (NODE, REDIS_SERVER),
    ),
    "messaging-scale": Benchmark(
        "CPU of a message with 12 nodes and with 3", python("bench.messaging_scale"), (NODE,)
    ),
    "blocked": Benchmark(
        "memory and CPU of 10,000 blocked clients", python("bench.blocked"), (NODE, REDIS_SERVER)
    ),
    "transactions": Benchmark(
        "CPU and latency of MULTI across slots", python("bench.transactions"), (NODE, REDIS_SERVER)
    ),
    "deployed": Benchmark(
        "rates, failover, local reads, job queues and overload with 1 ms between hosts; needs root",
        python("bench.deployed", "--exit-zero"),
        (NODE, REDIS_SERVER, "cc", "ip"),
    ),
    "crowds": Benchmark(
        "latency beside idle and greedy clients", python("load.crowds"), (NODE, "prlimit")
    ),
    "evict": Benchmark(
        "hit rate, CPU, memory and latency of eviction",
        python("bench.evict"),
        (NODE, LOADGEN, *REDIS),
    ),
    "disk": Benchmark(
        "cost of a data directory, and load time", python("bench.disk"), (NODE, LOADGEN, *REDIS)
    ),
    "disk-stuck": Benchmark(
        "latency of GET while the disk is frozen; needs root",
        python("bench.disk", "stuck"),
        (NODE, LOADGEN, "mkfs.ext4", "fsfreeze"),
    ),
    "moves": Benchmark(
        "duration and cost of rebalancing under load", python("bench.moves"), (NODE, LOADGEN)
    ),
    "busy-moves": Benchmark(
        "what a join costs the clients of a busy cluster, beside Valkey Cluster",
        python("bench.busy_moves"),
        (NODE, LOADGEN, REDIS_SERVER, "redis-cli"),
    ),
    "idle-nodes": Benchmark(
        "cost of an idle node among 3 to 100, beside Valkey Cluster",
        python("bench.idle_nodes"),
        (NODE, REDIS_SERVER, "redis-cli"),
    ),
    "backup": Benchmark(
        "time and memory of backup and restore at 100 MB and 1 GB",
        python("bench.backup"),
        (NODE, "curl", "openssl"),
    ),
    "elastic": Benchmark(
        "3 to 100 to 3 nodes under `loadgen verify`", python("bench.elastic"), (NODE, LOADGEN)
    ),
    "slow-leave": Benchmark(
        "`piccolo leave` on a link of 8 Mbit/s; needs root",
        python("bench.slow_leave"),
        (NODE, "ip", "tc"),
    ),
    "failover": Benchmark(
        "failover time of a busy database of 1 GB", python("bench.failover"), (NODE,)
    ),
    "durable": Benchmark(
        "SET and failover with data directories, also beside a dead or slow node",
        python("bench.durable"),
        (NODE, LOADGEN, "cc"),
    ),
    "quiet": Benchmark(
        "traffic and CPU of an idle cluster, and failover time", python("bench.quiet"), (NODE,)
    ),
    "pin": Benchmark("tail latency with each --pin", python("bench.pin"), (NODE, LOADGEN)),
    "dev": Benchmark("start time of `piccolo dev`", python("bench.dev"), (NODE, CERIALIZER)),
    "rest": Benchmark(
        "CPU of an HTTP request beside webdis",
        python("bench.rest"),
        (NODE, CERIALIZER, REDIS_SERVER, "webdis", "wrk"),
    ),
    "watch": Benchmark(
        "changes a second that a watcher follows", python("bench.watch"), (NODE, CERIALIZER)
    ),
    "loadgen": Benchmark(
        "CPU of loadgen beside redis-benchmark", python("bench.loadgen"), (NODE, LOADGEN, *REDIS)
    ),
    "parser": Benchmark("criterion: the RESP parser", cargo("bench", "--bench", "parser")),
    "shard": Benchmark("criterion: a shard without I/O", cargo("bench", "--bench", "shard")),
    "table": Benchmark("criterion: the hash table", cargo("bench", "--bench", "table")),
    "stalls": Benchmark(
        "the longest turns of a shard that is filled",
        cargo("run", "--release", "--example", "stalls"),
    ),
}


def build(benchmarks: list[Benchmark]) -> None:
    needs = [need for benchmark in benchmarks for need in benchmark.needs]
    unnamed = [need for need in needs if need in BUILDS and not os.environ.get(need)]
    for what in dict.fromkeys(BUILDS[need] for need in unnamed):
        if subprocess.run(["cargo", "build", "--locked", "--release", *what], cwd=ROOT).returncode:
            raise SystemExit("tests/bench/run: the build has failed")
