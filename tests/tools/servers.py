"""Servers that a bench starts on loopback: their ports, and the processor time they take."""

import ctypes
import socket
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
