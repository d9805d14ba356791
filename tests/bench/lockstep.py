"""A load of fixed requests and replies, which also covers subscribers and blocked clients.

It neither encodes nor parses while it runs, so nearly all of its time is in system calls. Every
byte that it receives is compared with the expected reply.
"""

import contextlib
import dataclasses
import itertools
import socket
import struct
import time
from collections.abc import Sequence

from tests.harness.nodes import Server
from tests.harness.resp import encode
from tests.harness.waiting import PATIENCE

VALUE = b"x" * 100


@dataclasses.dataclass(frozen=True)
class Step:
    """Sends all requests in order, and then reads all replies."""

    operations: int
    requests: Sequence[tuple[socket.socket, bytes]]
    replies: Sequence[tuple[socket.socket, bytes]]

    def run(self) -> None:
        for connection, request in self.requests:
            connection.sendall(request)
        for connection, expected in self.replies:
            while expected:
                received = connection.recv(len(expected))
                if not received or not expected.startswith(received):
                    raise SystemExit(f"expected {expected[:80]!r}, but got {received[:80]!r}")
                expected = expected[len(received) :]


def repeat(steps: Sequence[Step], seconds: float) -> int:
    """Runs the steps in rotation for that long, and returns the number of operations."""
    operations, end, rotation = 0, time.monotonic() + seconds, itertools.cycle(steps)
    while not operations or time.monotonic() < end:
        step = next(rotation)
        step.run()
        operations += step.operations
    return operations


def connect(server: Server, stack: contextlib.ExitStack) -> socket.socket:
    connection = stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Python's own timeout would add a poll to every call.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", PATIENCE, 0))
    return connection


def subscribe(connection: socket.socket, channels: Sequence[str]) -> None:
    confirmations = b"".join(
        b"*3\r\n$9\r\nsubscribe\r\n$%d\r\n%s\r\n:%d\r\n" % (len(channel), channel.encode(), count)
        for count, channel in enumerate(channels, 1)
    )
    Step(0, [(connection, encode("SUBSCRIBE", *channels))], [(connection, confirmations)]).run()


def publish(
    publishers: Sequence[socket.socket],
    subscribers: Sequence[socket.socket],
    channel: str,
    pipeline: int,
) -> Step:
    """Each publisher sends one pipeline, and each subscriber gets all messages."""
    count = len(publishers) * pipeline
    request, reply = encode("PUBLISH", channel, VALUE), b":%d\r\n" % len(subscribers)
    messages = encode("message", channel, VALUE) * count
    replies = [(publisher, reply * pipeline) for publisher in publishers]
    replies += [(subscriber, messages) for subscriber in subscribers]
    return Step(count, [(publisher, request * pipeline) for publisher in publishers], replies)
