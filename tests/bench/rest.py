"""CPU per HTTP request of cerializer and a node beside webdis and redis-server.

Starts piccolo (one shard), cerializer, redis-server and webdis on loopback, loads them by wrk in
turn (GET and PUT of 100-byte values, 50 keep-alive connections), and reads the CPU time that all
processes of a side have used. Prints medians over the rounds, and the ratio as the median of the
ratios of the single rounds: what disturbs the machine in one round disturbs both sides of that
round's ratio. A batch of 100 reads is measured beside our own single GET.

  python3 -m tests.bench.rest

Needs wrk, webdis and redis-server (Debian packages of these names).
"""

import argparse
import contextlib
import json
import os
import re
import statistics
import subprocess
import tempfile
from pathlib import Path

from tests.bench import samples
from tests.bench.subjects import one_shard
from tests.harness.nodes import Server, redis_server, running
from tests.harness.packages import require_programs
from tests.harness.ports import reserved_ports
from tests.harness.project import CERIALIZER, PICCOLO, REDIS_SERVER
from tests.harness.usage import cpu_s

KEYS = 10_000
VALUE = "v" * 100
CONNECTIONS = 50
BATCH_ITEMS = 100

SCRIPT = """
local at = 0
local setup_keys = %(keys)d
request = function()
  at = at %% setup_keys + 1
  return wrk.format("%(method)s", string.format("%(path)s", at), %(headers)s, %(body)s)
end
local wrong = 0
response = function(status)
  if status < 200 or status > 299 then wrong = wrong + 1 end
end
"""


def sides(args, stack, folder):
    """Servers and HTTP port of each side."""

    def start(name, command, port):
        return stack.enter_context(running(Server(name, command, port, Path(folder))))

    rest, webdis = stack.enter_context(reserved_ports(2))
    node, redis = stack.enter_context(one_shard(args.piccolo)), stack.enter_context(redis_server())
    config = {
        "redis_host": "127.0.0.1",
        "redis_port": redis.port,
        "http_host": "127.0.0.1",
        "http_port": webdis,
        "threads": 1,
        "pool_size": 20,
        "daemonize": False,
        "websockets": False,
        "verbosity": 1,
        "logfile": os.path.join(folder, "webdis.own.log"),
    }
    with open(os.path.join(folder, "webdis.json"), "w") as file:
        json.dump(config, file)
    front = [args.cerializer, f"--listen=127.0.0.1:{rest}", f"--nodes=127.0.0.1:{node.port}"]
    ours = [node, start("cerializer", front, rest)]
    theirs = [redis, start("webdis", [args.webdis, file.name], webdis)]
    return {"ours": (ours, rest), "theirs": (theirs, webdis)}


def scripts(folder):
    """Lua for wrk, by side and operation."""
    body = f'"{VALUE}"'
    plain = '{["Content-Type"] = "text/plain"}'
    reads = [{"op": "get", "key": f"key:{at + 1:06}"} for at in range(BATCH_ITEMS)]
    batch = json.dumps({"ops": reads}, separators=(",", ":"))
    parts = {
        ("ours", "batch"): ("POST", "/v1/batch", "nil", f"'{batch}'"),
        ("ours", "put"): ("PUT", "/v1/kv/key:%%06d", plain, body),
        ("ours", "get"): ("GET", "/v1/kv/key:%%06d", "nil", "nil"),
        ("theirs", "put"): ("PUT", "/SET/key:%%06d", plain, body),
        ("theirs", "get"): ("GET", "/GET/key:%%06d.txt", "nil", "nil"),
    }
    files = {}
    for key, (method, path, headers, text) in parts.items():
        files[key] = os.path.join(folder, "-".join(key) + ".lua")
        path = path.replace("%%", "%")
        values = {"keys": KEYS, "method": method, "path": path, "headers": headers, "body": text}
        with open(files[key], "w") as file:
            file.write(SCRIPT % values)
    return files


def run(servers, port, script, secs):
    """Requests in one run of wrk, and microseconds of CPU for each."""
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{secs}s", "-s", script]
    before = cpu_s(servers)
    out = subprocess.run(
        [*command, f"http://127.0.0.1:{port}"], check=True, text=True, stdout=subprocess.PIPE
    ).stdout
    spent = cpu_s(servers) - before
    if "Non-2xx" in out or "Socket errors" in out:
        raise SystemExit(out)
    requests = int(re.search(r"(\d+) requests in", out).group(1))
    rate = float(re.search(r"Requests/sec: *([\d.]+)", out).group(1))
    return spent / requests * 1e6, rate


def record(figures):
    workloads = {"get": "GET", "put": "PUT", "batch": f"batch of {BATCH_ITEMS} GETs"}
    servers = {"ours": "piccolo", "theirs": "redis"}
    for (op, side), rounds in figures.items():
        for cost, rate in rounds:
            samples.record(workloads[op], servers[side], cpu_us=cost, per_second=rate)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--cerializer", default=CERIALIZER)
    parser.add_argument("--webdis", default="webdis")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--secs", type=int, default=4, help="seconds of one measurement")
    args = parser.parse_args()
    require_programs(args.webdis, "wrk", REDIS_SERVER)
    figures = {}
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        both = sides(args, stack, folder)
        files = scripts(folder)
        for side, (servers, port) in both.items():
            # So that every key is there, and nothing is measured cold.
            run(servers, port, files[side, "put"], 2)
        for _ in range(args.rounds):
            for op in ("get", "put"):
                for side, (servers, port) in both.items():
                    found = run(servers, port, files[side, op], args.secs)
                    figures.setdefault((op, side), []).append(found)
            found = run(*both["ours"], files["ours", "batch"], args.secs)
            figures.setdefault(("batch", "ours"), []).append(found)
    record(figures)
    print("| request | cerializer + node us | webdis + redis us | ratio | requests/s of each |")
    print("|---|---:|---:|---:|---:|")
    for op in ("get", "put"):
        ours, theirs = figures[op, "ours"], figures[op, "theirs"]
        median = [statistics.median(cost for cost, _ in side) for side in (ours, theirs)]
        rates = [statistics.median(rate for _, rate in side) for side in (ours, theirs)]
        ratio = statistics.median(a[0] / b[0] for a, b in zip(ours, theirs, strict=True))
        print(
            f"| {op.upper()} | {median[0]:.1f} | {median[1]:.1f} | {ratio:.2f} |"
            f" {rates[0]:.0f} / {rates[1]:.0f} |"
        )
    batches, singles = figures["batch", "ours"], figures["get", "ours"]
    ratio = statistics.median(a[0] / b[0] for a, b in zip(batches, singles, strict=True))
    cost = statistics.median(cost for cost, _ in batches)
    print(f"\nA batch of {BATCH_ITEMS} reads: {cost:.1f} us, {ratio:.1f} times a single GET.")


if __name__ == "__main__":
    main()
