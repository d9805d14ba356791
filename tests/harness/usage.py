"""CPU time and memory that a server uses."""

import ctypes
import os
import subprocess
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.harness.nodes import Server


def cpu_s(servers: Iterable[Server]) -> float:
    """Seconds of CPU that these servers have used: user and system, all threads."""
    return sum(time.clock_gettime(_cpu_clock(server.process.pid)) for server in servers)


def _cpu_clock(pid: int) -> int:
    """Exact, whereas /proc counts in steps of 10 ms."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise ProcessLookupError(pid)
    return clock.value


def microseconds(server: Server, calls: int, load: str) -> float:
    """CPU time for each call of redis-benchmark, which fails at the first error reply."""
    command = f"redis-benchmark -q -p {server.port} -n {calls} {load}".split()
    before = cpu_s([server])
    subprocess.run(command, check=True, capture_output=True)
    return (cpu_s([server]) - before) * 1e6 / calls


def idle_cores(servers: Sequence[Server], seconds: float) -> float:
    """The share of one core that these servers use together while the caller sleeps."""
    began, before = time.monotonic(), cpu_s(servers)
    time.sleep(seconds)
    return (cpu_s(servers) - before) / (time.monotonic() - began)


def private(server: Server) -> int:
    """Resident bytes that no other process shares."""
    with open(f"/proc/{server.process.pid}/smaps_rollup") as lines:
        return sum(int(line.split()[1]) for line in lines if line.startswith("Private_")) << 10


def resident(server: Server) -> int:
    """Resident bytes, as the kernel counts them."""
    pages = Path(f"/proc/{server.process.pid}/statm").read_text().split()[1]
    return int(pages) * os.sysconf("SC_PAGE_SIZE")


def resident_peak(server: Server) -> int:
    """The most resident bytes since the process started."""
    status = Path(f"/proc/{server.process.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) << 10


def stolen_s() -> float:
    """CPU steal time of the whole machine since boot."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")
