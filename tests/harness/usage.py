"""Servers that a bench starts on loopback: their ports, and the processor and memory they take."""

import ctypes
import os
import socket
import subprocess
import time


def free_ports(count):
    """That many ports nobody listens at; held together, so that none comes twice."""
    held = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in held]
    for one in held:
        one.close()
    return ports


def cpu_s(processes):
    """Seconds of CPU that these processes have used, user and system, all threads."""
    return sum(time.clock_gettime(cpu_clock(process)) for process in processes)


def cpu_clock(process):
    """Exact, whereas /proc counts in steps of 10 ms."""
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(process.pid, ctypes.byref(clock)):
        raise ProcessLookupError(process.pid)
    return clock.value


def microseconds(server, calls, load):
    """Of CPU for each call of redis-benchmark, which fails at the first error that it is told."""
    process, port = server
    before = cpu_s([process])
    subprocess.run(
        f"redis-benchmark -q -p {port} -n {calls} {load}".split(), check=True, capture_output=True
    )
    return (cpu_s([process]) - before) * 1e6 / calls


def resident(process):
    """Bytes that the system counts."""
    with open(f"/proc/{process.pid}/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
