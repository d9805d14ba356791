"""Closed-loop clients in one thread: each sends its next operation when the last has ended."""

import dataclasses
import selectors
import socket
import sys
import time
from collections import deque
from collections.abc import Sequence

from tests.bench.deployed.operations import OK, Operation, Outcome, Replies
from tests.bench.deployed.servers import PASSWORD, Address
from tests.bench.deployed.tally import Tally
from tests.harness.waiting import PATIENCE

BUSY_PAUSE_SECONDS = 0.05
# The resolution of pauses and timeouts.
POLL_SECONDS = 0.005
AUTH = Operation("AUTH", lambda _: [("AUTH", PASSWORD)], OK)


def run(
    operation: Operation,
    addresses: Sequence[Address],
    warm_up_seconds: float,
    seconds: float,
    timeout_seconds: float = PATIENCE,
) -> dict[str, float]:
    """Runs one client for each address. A client pauses after BUSY, and reconnects on a timeout."""
    start = time.monotonic() + warm_up_seconds
    tally = Tally(start, start + seconds)
    with selectors.DefaultSelector() as selector:
        clients = _Clients(operation, addresses, selector, tally)
        while selector.get_map():
            clients.poll(timeout_seconds)
    return tally.figures()


@dataclasses.dataclass(eq=False)
class _Client:
    number: int
    connection: socket.socket
    replies: Replies
    is_authenticated: bool = False


class _Clients:
    def __init__(
        self,
        operation: Operation,
        addresses: Sequence[Address],
        selector: selectors.BaseSelector,
        tally: Tally,
    ) -> None:
        self._operation, self._addresses = operation, addresses
        self._selector, self._tally = selector, tally
        # Both hold the time at which a client began to wait, the oldest first.
        self._waiting: dict[_Client, float] = {}
        self._paused: deque[tuple[_Client, float]] = deque()
        self._has_shown_failure = False
        for number in range(len(addresses)):
            self._connect(number)

    def poll(self, timeout_seconds: float) -> None:
        for key, _ in self._selector.select(POLL_SECONDS):
            if key.events == selectors.EVENT_WRITE:
                key.data.connection.sendall(AUTH.request(key.data.number))
                self._selector.modify(key.fileobj, selectors.EVENT_READ, key.data)
            else:
                self._receive(key.data)
        now = time.monotonic()
        while self._paused and self._paused[0][1] + BUSY_PAUSE_SECONDS <= now:
            self._send(self._paused.popleft()[0])
        while self._waiting and next(iter(self._waiting.values())) + timeout_seconds <= now:
            client = next(iter(self._waiting))
            self._tally.add(Outcome.TIMEOUT, self._waiting.pop(client), now)
            self._close(client)
            if now < self._tally.end:
                self._connect(client.number)

    def _connect(self, number: int) -> None:
        """Does not block, since a handshake would stall all other clients."""
        client = _Client(number, socket.socket(), Replies(AUTH))
        client.connection.setblocking(False)
        client.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.connection.connect_ex(self._addresses[number])
        self._selector.register(client.connection, selectors.EVENT_WRITE, client)
        self._waiting[client] = time.monotonic()

    def _send(self, client: _Client) -> None:
        if time.monotonic() >= self._tally.end:
            self._close(client)
            return
        request, client.replies = self._operation.request(client.number), Replies(self._operation)
        self._waiting[client] = time.monotonic()
        client.connection.sendall(request)

    def _receive(self, client: _Client) -> None:
        if not (data := client.connection.recv(1 << 14)):
            raise ConnectionError("the server has closed a connection")
        if (outcome := client.replies.feed(data)) is None:
            return
        if client.is_authenticated:
            self._finish(client, outcome)
        elif outcome is Outcome.SUCCESS:
            client.is_authenticated = True
            del self._waiting[client]
            self._send(client)
        else:
            raise ConnectionError(f"the server has refused a client: {client.replies.received!r}")

    def _finish(self, client: _Client, outcome: Outcome) -> None:
        now = time.monotonic()
        self._tally.add(outcome, self._waiting.pop(client), now)
        if outcome is Outcome.FAILURE and not self._has_shown_failure:
            self._has_shown_failure = True
            print(f"{self._operation.title} failed: {client.replies.received!r}", file=sys.stderr)
        if outcome is Outcome.BUSY:
            self._paused.append((client, now))
        else:
            self._send(client)

    def _close(self, client: _Client) -> None:
        self._selector.unregister(client.connection)
        client.connection.close()
