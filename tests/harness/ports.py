"""Loopback ports that no concurrent test run can take, even while their server restarts."""

import contextlib
import errno
import random
import socket
from collections.abc import Iterator

# Below the ports of the Rust system tests (15000 to 31000) and below the kernel's ephemeral ports,
# which any outgoing connection may take. Browsers refuse some lower ports.
PORTS = range(11000, 15000)


@contextlib.contextmanager
def reserved_ports(count: int) -> Iterator[list[int]]:
    """Ports that are free for TCP and UDP, reserved until the block ends."""
    # A random order makes it unlikely that a late client of one test reaches the next test.
    candidates = iter(random.SystemRandom().sample(PORTS, len(PORTS)))
    with contextlib.ExitStack() as locks:
        ports: list[int] = []
        while len(ports) < count:
            port = next(candidates, None)
            if port is None:
                raise RuntimeError(f"fewer than {count} ports are free in {PORTS}")
            if lock := _lock(port):
                locks.enter_context(lock)
                ports.append(port)
        yield ports


@contextlib.contextmanager
def reserved_range(count: int) -> Iterator[int]:
    """The first of `count` consecutive ports, for `piccolo dev`."""
    for first in PORTS[:-count:count]:
        with contextlib.ExitStack() as locks:
            ports = range(first, first + count)
            if all((lock := _lock(port)) and locks.enter_context(lock) for port in ports):
                yield first
                return
    raise RuntimeError(f"no {count} consecutive ports are free in {PORTS}")


def _lock(port: int) -> socket.socket | None:
    """Locks a port by an abstract socket: per network namespace, and freed on process exit."""
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0piccolo-test-port-{port}")
        socket.create_server(("127.0.0.1", port)).close()
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.bind(("127.0.0.1", port))
    except OSError as error:
        lock.close()
        if error.errno != errno.EADDRINUSE:
            raise
        return None
    return lock
