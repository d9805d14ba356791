"""Time from the start of a server to its first SET, and its memory, beside redis-server.

Both servers get the same command line, as from a test fixture. The SET is sent as soon as the port
is open, and an error reply is counted and retried.

  python3 -m tests.bench.startup
"""

import argparse
import socket
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from tests.bench.samples import Rounds
from tests.harness import goals
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO, REDIS_SERVER

# The value of `appendonly`. The starts of a round share a directory, in this order.
STARTS = {"without persistence": "no", "new directory": "yes", "restart": "yes"}
POLL_SECONDS = 0.0002
HANG_SECONDS = 30
RATIO_MAX = 3
RESIDENT_MIB_MAX = 30


class Start(NamedTuple):
    milliseconds: float
    errors: int
    resident_mib: float


def try_set(port: int) -> bytes | None:
    """The reply, or None if the port is not open."""
    with socket.socket() as client:
        client.settimeout(HANG_SECONDS)
        if client.connect_ex(("127.0.0.1", port)):
            return None
        client.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
        return client.recv(1024)


def measure(command: list[str], port: int, idle_seconds: float) -> Start:
    began, errors = time.perf_counter(), 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            while (reply := try_set(port)) != b"+OK\r\n":
                if server.poll() is not None or time.perf_counter() - began > HANG_SECONDS:
                    raise SystemExit(f"{command[0]} took no SET; its last reply: {reply!r}")
                errors += reply is not None
                time.sleep(POLL_SECONDS)
            milliseconds = (time.perf_counter() - began) * 1e3
            # Its periodic work touches more pages.
            time.sleep(idle_seconds)
            memory = Path(f"/proc/{server.pid}/smaps_rollup").read_text()
            return Start(milliseconds, errors, int(memory.split("Rss:")[1].split()[0]) / 1024)
        finally:
            server.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--idle-seconds", type=float, default=0.5)
    args = parser.parse_args()
    programs = {"piccolo": [str(args.piccolo), "redis-server"], "redis": [REDIS_SERVER]}
    times, memory, errors = Rounds("latency_ms"), Rounds("resident_mib"), 0
    for _ in range(args.rounds):
        with tempfile.TemporaryDirectory() as folder, reserved_ports(1) as [port]:
            for kind, appendonly in STARTS.items():
                for name, program in programs.items():
                    directory = Path(folder, name)
                    directory.mkdir(exist_ok=True)
                    flags = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(directory)]
                    flags += ["--save", "", "--appendonly", appendonly]
                    start = measure(program + flags, port, args.idle_seconds)
                    times.add(kind, name, start.milliseconds)
                    memory.add(kind, name, start.resident_mib)
                    errors += start.errors if name == "piccolo" else 0
    for kind in STARTS:
        goals.at_most(times.describe(kind), times.ratio(kind, "piccolo", "redis"), RATIO_MAX)
        goals.at_most(memory.describe(kind), memory.median(kind, "piccolo"), RESIDENT_MIB_MAX)
    goals.at_most("error replies before the first OK", errors, 0)


if __name__ == "__main__":
    main()
