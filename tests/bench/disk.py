"""The cost of the WAL, compared with a node with --members-dir and redis-server with AOF.

cost    CPU of all threads per SET with everysec, for a million 100-byte values. WAL rewrites
        happen as usual and are included. `piccolo serve` is compared with --members-dir.
        `piccolo redis-server --appendonly yes` is compared with redis-server, since both write
        before they reply.
images  The same at pipeline 16 in short rounds, split into rounds during and outside a WAL
        rewrite, which writes checkpoints.
load    Seconds for two shards to load --keys entries of 116 bytes at startup, compared with
        redis-server and its rewritten AOF; also the memory while loading and while rewriting.
restart Seconds for one shard to restart after twice --keys SETs of 200 bytes on random keys,
        compared with redis-server and its AOF. --earlier is timed on the same directory.
stuck   The p99.9 latency of GET during writes while the disk stalls for 3 s; and again including
        the next second, in which the delayed writes catch up. Needs root: it freezes a file system
        of its own.

  python3 -m tests.bench.disk [WHAT ...]
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import tempfile
import time

from tests.bench import samples
from tests.bench.subjects import load_keys
from tests.harness import goals
from tests.harness.nodes import cluster, redis_server
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.resp import Refused
from tests.harness.standalone import standalone
from tests.harness.usage import cpu_s, resident_peak
from tests.harness.waiting import until

# By pipeline depth: the share of --calls in one measurement, and the maximum CPU ratio to a node
# without a disk and to redis-server.
COST_GOALS = {1: (0.03, 1.05, 1.1), 16: (1, 1.6, 0.7)}
STILL_SECONDS = 3


def redis_with_aof(stack):
    return stack.enter_context(redis_server("--appendonly", "yes"))


def call(server, *words):
    return server.connect().call(*words)


def await_loaded(server):
    def answers():
        with contextlib.suppress(OSError, Refused):
            return call(server, "DBSIZE")

    if not until(600, answers):
        raise TimeoutError("a server does not come up")


def node(args, stack, shards, folder=None):
    flags = [f"--shards={shards}", "--pin=off"] + ([f"--data-dir={folder}/data"] if folder else [])
    return stack.enter_context(cluster(args.piccolo, 1, flags))[0]


def loadgen(args, verb, server, *flags):
    return [args.loadgen, verb, f"resp://127.0.0.1:{server.port}", *map(str, flags)]


def quietly(command):
    return subprocess.run(command, check=True, capture_output=True).stdout


def micros_of_set(args, server, pipeline, requests, whole_rewrites=True):
    command = ["redis-benchmark", "-p", server.port, "-t", "set", "-n", requests, "-q"]
    before = cpu_s([server])
    quietly(map(str, [*command, "-r", args.set_keys, "-d", 100, "-P", pipeline]))
    if whole_rewrites:
        await_rewritten(server)
    return (cpu_s([server]) - before) * 1e6 / requests


def is_rewriting(server):
    return b"aof_rewrite_in_progress:1" in call(server, "INFO", "persistence")


def await_rewritten(server):
    until(600, lambda: not is_rewriting(server))


def cost(args, stack, folder):
    appending = standalone("--appendonly", "yes", "--piccolo-pin", "off", program=args.piccolo)
    names = ("serve", "no disk", "piccolo", "redis")
    servers = [node(args, stack, 1, folder), node(args, stack, 1)]
    servers += [stack.enter_context(appending), redis_with_aof(stack)]
    for server in servers:
        load_keys(server, args.set_keys)
        await_rewritten(server)
    for pipeline, (share, *allowed) in COST_GOALS.items():
        rounds = [
            [micros_of_set(args, server, pipeline, int(args.calls * share)) for server in servers]
            for _ in range(args.rounds)
        ]
        for one in rounds:
            for name, micros in zip(names, one, strict=True):
                samples.record(f"SET, pipeline {pipeline}", name, cpu_us=micros)
        medians = ", ".join(f"{statistics.median(one):.2f}" for one in zip(*rounds, strict=True))
        print(f"pipeline {pipeline}, us of {', '.join(names)}: {medians}")
        for place, other in enumerate(["no disk", "redis-server"]):
            ratio = statistics.median(one[2 * place] / one[2 * place + 1] for one in rounds)
            goals.at_most(f"pipeline {pipeline} over {other}", ratio, allowed[place])


def images(args, stack, folder):
    ours, plain = node(args, stack, 1, folder), node(args, stack, 1)
    for server in (ours, plain):
        load_keys(server, args.set_keys)
    ratios = {False: [], True: []}
    while min(map(len, ratios.values())) < args.rounds:
        before = is_rewriting(ours)
        micros = micros_of_set(args, ours, 16, 150_000, whole_rewrites=False)
        if before == is_rewriting(ours):
            ratios[before].append(micros / micros_of_set(args, plain, 16, 150_000))
    goals.at_most("pipeline 16 over no disk, no rewrite", statistics.median(ratios[False]), 1.3)
    goals.at_most("pipeline 16 over no disk, amid one", statistics.median(ratios[True]), 1.6)


def seconds_to_load(server):
    server.stop()
    began = time.monotonic()
    server.start()
    await_loaded(server)
    return time.monotonic() - began


def load(args, stack, folder):
    ours, redis = node(args, stack, 2, folder), redis_with_aof(stack)
    fill = ["--keys", args.keys, "-P", 64]
    for server in (ours, redis):
        quietly(loadgen(args, "load", server, *fill))
    await_rewritten(redis)
    call(redis, "BGREWRITEAOF")
    await_rewritten(redis)
    seconds = [seconds_to_load(server) for server in (ours, redis)]
    print(f"seconds to load: piccolo {seconds[0]:.1f}, redis-server {seconds[1]:.1f}")
    if (loaded := int(call(ours, "DBSIZE"))) != args.keys:
        raise SystemExit(f"{loaded} of {args.keys} keys are back")
    goals.at_most("time over redis-server's", seconds[0] / seconds[1], 0.5)
    data = ours.metrics()["piccolo_memory_used_bytes"]
    goals.at_most("memory over data while loading", resident_peak(ours) / data, 1.1)
    while not ours.metrics()['piccolo_log_written_bytes_total{kind="image"}']:
        quietly(loadgen(args, "load", ours, *fill))
    await_rewritten(ours)
    goals.at_most("memory over data while rewriting", resident_peak(ours) / data, 1.1)


def restart(args: argparse.Namespace, stack: contextlib.ExitStack, folder: str) -> None:
    ours, redis = node(args, stack, 1, folder), redis_with_aof(stack)
    fill = ["-t", "set", "-n", 2 * args.keys, "-r", args.keys, "-d", 200, "-P", 128, "-c", 8, "-q"]
    keys = {}
    for server in (ours, redis):
        quietly(map(str, ["redis-benchmark", "-p", server.port, *fill]))
        await_rewritten(server)
        keys[server] = call(server, "DBSIZE")
        server.stop()
    subjects = {"piccolo": (ours, args.piccolo), "redis": (redis, redis.command[0])}
    if args.earlier:
        subjects["earlier"] = (ours, args.earlier)
    ratios = []
    for _ in range(args.rounds):
        seconds = {}
        for name, (server, program) in subjects.items():
            server.command[0] = program
            seconds[name] = seconds_to_load(server)
            samples.record("restart", name, seconds=seconds[name])
            print(f"{name}: {seconds[name]:.2f} s, {cpu_s([server]):.2f} s of CPU", flush=True)
            if (loaded := call(server, "DBSIZE")) != keys[server]:
                raise SystemExit(f"{name}: {loaded} of {keys[server]} keys are back")
            server.stop()
        ratios.append(seconds["piccolo"] / seconds["redis"])
    goals.at_most("restart over redis-server's", statistics.median(ratios), 0.6)


def stuck(args, stack, folder):
    image, disk = f"{folder}/image", f"{folder}/disk"
    os.mkdir(disk)
    quietly(["mkfs.ext4", image, "2G"])
    quietly(["mount", "-o", "loop", image, disk])
    stack.callback(quietly, ["umount", disk])
    servers = [node(args, stack, 1, disk), node(args, stack, 1)]
    for when, after in (("while it stands still", 0), ("with the second after", 1)):
        rounds = [
            [wait_of_get(args, server, disk, after) for server in servers]
            for _ in range(args.rounds)
        ]
        frozen, plain = (statistics.median(waits) for waits in zip(*rounds, strict=True))
        print(f"p99.9 of GET {when}: {frozen:.0f} us beside the disk, {plain:.0f} without one")
        print("  each round:", ", ".join(f"{one:.0f} / {other:.0f}" for one, other in rounds))
    goals.holds("writes have waited", b"aof_delayed_fsync:0" not in call(servers[0], "INFO"))


def wait_of_get(args, server, disk, seconds_after):
    flags = ["--rate", "5k", "--duration", f"{STILL_SECONDS + seconds_after}s", "--format", "json"]
    sets, gets = (
        subprocess.Popen(
            loadgen(args, "run", server, "--ratio", ratio, *flags), stdout=subprocess.PIPE
        )
        for ratio in ("set=1", "get=1")
    )
    quietly(["fsfreeze", "--freeze", disk])
    try:
        time.sleep(STILL_SECONDS)
        if not seconds_after:
            gets.wait()
    finally:
        quietly(["fsfreeze", "--unfreeze", disk])
    sets.communicate()
    return json.loads(gets.communicate()[0])["by_operation"][0]["service_us"]["p99_9"]


def main():
    benches = {"cost": cost, "images": images, "load": load, "restart": restart, "stuck": stuck}
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("what", nargs="*", help="cost, images, load (the default), restart, stuck")
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--earlier", help="another piccolo, for restart")
    parser.add_argument("--loadgen", default=LOADGEN)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keys", type=int, default=10_000_000, help="that are read back")
    parser.add_argument("--set-keys", type=int, default=1_000_000, help="of cost and images")
    parser.add_argument("--calls", type=int, default=2_000_000, help="per round at pipeline 16")
    args = parser.parse_args()
    for what in args.what or ("cost", "images", "load"):
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            benches[what](args, stack, folder)


if __name__ == "__main__":
    main()
