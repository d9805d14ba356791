"""Closed-loop clients in one thread: each sends its next operation when the last has ended."""

import contextlib
import dataclasses
import selectors
import socket
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable, Sequence

from tests.bench.deployed.network import Host
from tests.bench.deployed.operations import OK, Operation, Outcome, Replies
from tests.bench.deployed.servers import PASSWORD, Address
from tests.bench.deployed.tally import Tally
from tests.harness.waiting import PATIENCE

BUSY_PAUSE_SECONDS = 0.05
# The resolution of pauses and timeouts.
POLL_SECONDS = 0.005


@dataclasses.dataclass(frozen=True)
class Plan:
    """What one client does."""

    address: Address
    next_operation: Callable[[], Operation]
    # By default, the caller's.
    host: Host | None = None
    database: int = 0

    def login(self) -> Operation:
        select = [("SELECT", self.database)] if self.database else []
        commands = [("AUTH", PASSWORD), *select]
        return Operation("AUTH", lambda _: commands, OK * len(commands))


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
    plans = [Plan(address, lambda: operation) for address in addresses]
    _run(plans, lambda _: tally, tally.end, timeout_seconds)
    return tally.figures()


def run_plans(plans: Sequence[Plan], seconds: float) -> Sequence[defaultdict[str, Tally]]:
    """Returns each client's tallies, by the titles of its operations."""
    end = time.monotonic() + seconds
    tallies = [defaultdict[str, Tally](lambda: Tally(end - seconds, end)) for _ in plans]
    _run(plans, lambda client: tallies[client.number][client.operation.title], end, PATIENCE)
    return tallies


def _run(
    plans: Sequence[Plan], tally: Callable[["_Client"], Tally], end: float, timeout_seconds: float
) -> None:
    with selectors.DefaultSelector() as selector:
        clients = _Clients(plans, selector, tally, end)
        while selector.get_map():
            clients.poll(timeout_seconds)


@dataclasses.dataclass(eq=False)
class _Client:
    number: int
    connection: socket.socket
    operation: Operation
    replies: Replies
    is_authenticated: bool = False


class _Clients:
    def __init__(
        self,
        plans: Sequence[Plan],
        selector: selectors.BaseSelector,
        tally: Callable[[_Client], Tally],
        end: float,
    ) -> None:
        self._plans, self._end = plans, end
        self._selector, self._tally = selector, tally
        # Both hold the time at which a client began to wait, the oldest first.
        self._waiting: dict[_Client, float] = {}
        self._paused: deque[tuple[_Client, float]] = deque()
        self._has_shown_failure = False
        for number in range(len(plans)):
            self._connect(number)

    def poll(self, timeout_seconds: float) -> None:
        for key, _ in self._selector.select(POLL_SECONDS):
            if key.events == selectors.EVENT_WRITE:
                key.data.connection.sendall(key.data.operation.request(key.data.number))
                self._selector.modify(key.fileobj, selectors.EVENT_READ, key.data)
            else:
                self._receive(key.data)
        now = time.monotonic()
        while self._paused and self._paused[0][1] + BUSY_PAUSE_SECONDS <= now:
            self._send(self._paused.popleft()[0])
        while self._waiting and next(iter(self._waiting.values())) + timeout_seconds <= now:
            client = next(iter(self._waiting))
            self._tally(client).add(Outcome.TIMEOUT, self._waiting.pop(client), now)
            self._close(client)
            if now < self._end:
                self._connect(client.number)

    def _connect(self, number: int) -> None:
        """Does not block, since a handshake would stall all other clients."""
        plan = self._plans[number]
        with plan.host.entered() if plan.host else contextlib.nullcontext():
            client = _Client(number, socket.socket(), plan.login(), Replies(plan.login()))
        client.connection.setblocking(False)
        client.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.connection.connect_ex(plan.address)
        self._selector.register(client.connection, selectors.EVENT_WRITE, client)
        self._waiting[client] = time.monotonic()

    def _send(self, client: _Client) -> None:
        if time.monotonic() >= self._end:
            self._close(client)
            return
        client.operation = operation = self._plans[client.number].next_operation()
        request, client.replies = operation.request(client.number), Replies(operation)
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
        self._tally(client).add(outcome, self._waiting.pop(client), now)
        if outcome is Outcome.FAILURE and not self._has_shown_failure:
            self._has_shown_failure = True
            print(f"{client.operation.title} failed: {client.replies.received!r}", file=sys.stderr)
        if outcome is Outcome.BUSY:
            self._paused.append((client, now))
        else:
            self._send(client)

    def _close(self, client: _Client) -> None:
        self._selector.unregister(client.connection)
        client.connection.close()
