"""Checks that BRPOP neither loses nor duplicates an element while the queues' leaders are killed.

Three nodes without disks. All clients use the first node, and the other two lead all queues. Each
kill hits a leader during a burst of elements; the node is restarted and gets its replicas back
before the next kill. Each kind of consumer has its own queues, so that it is counted separately:

one key       BRPOP on one key, without a timeout
several keys  BRPOP on keys of several slots and nodes, with and without a short timeout
half-close    closes its sending side at a random moment, and then reads what the node has written
close         closes or resets its connection at a random moment. This loses a reply that the node
              has written already, as in Redis, so these losses are only counted

A push that was answered with UNKNOWN may be delivered or not; one with CLUSTERDOWN must not be.

  python3 -m tests.suites.load.leader_kills [--kills 100]
"""

import argparse
import contextlib
import functools
import itertools
import json
import random
import select
import socket
import struct
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from tests.harness.checks import Checks
from tests.harness.nodes import Node, Server, cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import FAILOVER_ERRORS, Client, Refused, encode
from tests.harness.waiting import PATIENCE, until

QUEUES = {"one key": 2, "several keys": 4, "half-close": 2, "close": 2}
CONSUMERS_PER_QUEUE = 3
# Mean seconds between the pushes to a queue, and between the connections of a consumer.
PUSH_SECONDS = 0.04
RECONNECT_SECONDS = 0.04
SHORT_TIMEOUT_SECONDS = 0.02
# Elements for each queue of a burst, which keeps pops in flight at the moment of the kill.
BURST = 100
THREADS_MAX = 64
SHOWN_ELEMENTS_MAX = 10


class Queue:
    """A list, and the outcome of every push to it and every pop from it."""

    def __init__(self, key: str) -> None:
        self.key, self.numbers = key, itertools.count()
        self.acknowledged: set[int] = set()
        self.unknown: set[int] = set()
        self.delivered: list[int] = []

    def push(self, client: Client, count: int) -> None:
        elements = list(itertools.islice(self.numbers, count))
        try:
            client.call("LPUSH", self.key, *elements)
            self.acknowledged.update(elements)
        except Refused as refusal:
            if failover_error(refusal) == "UNKNOWN":
                self.unknown.update(elements)

    def lost(self) -> set[int]:
        return self.acknowledged - set(self.delivered)

    def duplicates(self) -> set[int]:
        return {element for element, count in Counter(self.delivered).items() if count > 1}

    def unexpected(self) -> set[int]:
        return set(self.delivered) - self.acknowledged - self.unknown


class Load:
    """The producers and consumers of all queues, each in its own thread."""

    def __init__(self, server: Server, keys: Iterator[str]) -> None:
        self.server = server
        self.kinds = {kind: [Queue(next(keys)) for _ in range(n)] for kind, n in QUEUES.items()}
        self.queues = {queue.key: queue for kind in self.kinds.values() for queue in kind}
        self.producers_stop, self.consumers_stop = threading.Event(), threading.Event()
        self.pool = ThreadPoolExecutor(THREADS_MAX)
        self.producers: list[Future[None]] = []
        self.consumers: list[Future[None]] = []
        self.connections: list[Client] = []
        # One item for each event, because appending is atomic.
        self.disconnects: list[str] = []
        self.pop_errors: list[str] = []

    def start(self) -> None:
        for kind, queues in self.kinds.items():
            for queue, number in itertools.product(queues, range(CONSUMERS_PER_QUEUE)):
                others = [other.key for other in queues if other is not queue]
                keys = [queue.key, *others] if number and kind != "one key" else [queue.key]
                self.consumers.append(self.pool.submit(self._consumer(kind, keys, number)))
            self.producers += [self.pool.submit(self._produce, queue) for queue in queues]

    def stop(self) -> None:
        self.producers_stop.set()
        self.consumers_stop.set()
        for client in self.connections:
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_WR)
        self.pool.shutdown()

    def wait(self, condition: Callable[[], object]) -> bool:
        """Like `until`, but raises the exception of a failed thread at once."""
        return until(PATIENCE, lambda: self.raise_failure() or condition())

    def raise_failure(self) -> bool:
        return any(task.done() and task.result() for task in self.producers + self.consumers)

    def _consumer(self, kind: str, keys: list[str], number: int) -> Callable[[], None]:
        if kind in ("half-close", "close"):
            return functools.partial(self._consume_and_disconnect, kind, keys)
        timeout = SHORT_TIMEOUT_SECONDS if kind == "several keys" and number == 1 else 0
        self.connections.append(self.server.connect())
        return functools.partial(self._consume, self.connections[-1], keys, timeout)

    def _produce(self, queue: Queue) -> None:
        with contextlib.closing(self.server.connect()) as client:
            while not self.producers_stop.wait(random.expovariate(1 / PUSH_SECONDS)):
                queue.push(client, 1)

    def _consume(self, client: Client, keys: list[str], timeout: float) -> None:
        try:
            while not self.consumers_stop.is_set():
                client.socket.sendall(encode("BRPOP", *keys, timeout))
                self._receive(client)
        except ConnectionError:
            if not self.consumers_stop.is_set():
                raise

    def _consume_and_disconnect(self, kind: str, keys: list[str]) -> None:
        while not self.consumers_stop.wait(random.expovariate(1 / RECONNECT_SECONDS)):
            with contextlib.closing(self.server.connect()) as client:
                client.socket.sendall(encode("BRPOP", *keys, 0))
                # From 1 us to 30 ms, to hit every step of a pop. Every other connection waits
                # longer, so that the consumers keep up with the producer on a slow machine.
                seconds = random.choice([10 ** random.uniform(-6, -1.5), 0.5])
                if select.select([client.socket], [], [], seconds)[0]:
                    self._receive(client)
                    continue
                self.disconnects.append(kind)
                if kind == "half-close":
                    client.socket.shutdown(socket.SHUT_WR)
                    with contextlib.suppress(ConnectionError):
                        self._receive(client)
                elif random.getrandbits(1):
                    reset = struct.pack("ii", 1, 0)
                    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, reset)

    def _receive(self, client: Client) -> None:
        try:
            match client.reply():
                case [bytes(key), bytes(element)]:
                    self.queues[key.decode()].delivered.append(int(element))
                case None:
                    pass
                case reply:
                    raise RuntimeError(f"BRPOP has answered {reply!r}")
        except Refused as refusal:
            self.pop_errors.append(failover_error(refusal))


def failover_error(refusal: Refused) -> str:
    """The code of an error that a failover may cause. Raises any other error."""
    if not str(refusal).startswith(FAILOVER_ERRORS):
        raise refusal
    return str(refusal).split()[0]


def locate(node: Node, key: str, field: str) -> str:
    """The name of the key's current `leader`, or of its `desired` leader."""
    return str(json.loads(node.admin(f"/v1/cluster/ring/locate?key={key}")[1])[field])


def keys_led_by(leaders: Sequence[Node]) -> Iterator[str]:
    """Keys whose leaders are these nodes in rotation."""
    keys = (f"queue:{number}" for number in itertools.count())
    for leader in itertools.cycle(leaders):
        yield next(key for key in keys if locate(leader, key, "desired") == leader.name)


def kill_during_burst(load: Load, leader: Node, client: Client) -> None:
    steady = load.kinds["one key"] + load.kinds["several keys"]

    def led() -> list[Queue]:
        return [queue for queue in steady if locate(leader, queue.key, "leader") == leader.name]

    if not load.wait(lambda: len(led()) == len(steady) // 2):
        raise TimeoutError(f"{leader.name} does not lead its queues after {PATIENCE} s")
    for queue in led():
        queue.push(client, BURST)
    leader.kill()


def await_deliveries(load: Load) -> None:
    """Waits until every queue has delivered an element that is pushed from now on."""
    for queue, first in [(queue, next(queue.numbers)) for queue in load.queues.values()]:
        if not load.wait(functools.partial(has_delivered, queue, first)):
            raise TimeoutError(f"{queue.key} delivers nothing for {PATIENCE} s")


def has_delivered(queue: Queue, first: int) -> bool:
    return any(element > first for element in queue.delivered[-CONSUMERS_PER_QUEUE:])


def drain(load: Load, client: Client, checks: Checks) -> None:
    load.producers_stop.set()
    load.wait(lambda: all(producer.done() for producer in load.producers))
    is_empty = load.wait(lambda: client.call_patiently("EXISTS", *load.queues) == b"0")
    checks.holds("the consumers empty all queues", is_empty)
    # The pop of a client that has disconnected may not be reverted yet.
    exact = [queue for kind, queues in load.kinds.items() if kind != "close" for queue in queues]
    until(PATIENCE / 4, lambda: not any(queue.lost() for queue in exact))
    load.stop()
    load.raise_failure()
    for queue in load.queues.values():
        while isinstance(element := client.call("RPOP", queue.key), bytes):
            queue.delivered.append(int(element))


def check(load: Load, checks: Checks) -> None:
    print(f"error replies to BRPOP: {dict(Counter(load.pop_errors))}")
    for kind, queues in load.kinds.items():
        disconnects = load.disconnects.count(kind)
        print(
            f"{kind}: {sum(len(queue.acknowledged) for queue in queues)} elements acknowledged,"
            f" {sum(len(queue.unknown) for queue in queues)} unknown,"
            f" {sum(len(queue.delivered) for queue in queues)} delivered, {disconnects} disconnects"
        )
        faults = {"lost": Queue.lost, "delivered twice": Queue.duplicates}
        faults["delivered though its push was refused"] = Queue.unexpected
        for what, find in faults.items():
            found = [(queue.key, element) for queue in queues for element in sorted(find(queue))]
            if (kind, what) == ("close", "lost"):
                print(f"{'':6} {kind}: {what}: {len(found)}")
            else:
                shown = "".join(f" {element}" for element in found[:SHOWN_ELEMENTS_MAX])
                checks.holds(f"{kind}: {what}: {len(found)}{shown}", not found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--kills", type=int, default=100)
    args, checks = parser.parse_args(), Checks()
    flags = ["--shards=1", "--pin=off", "--move-steps-per-second=0", "--leader-placement=spread"]
    with cluster(args.piccolo, 3, flags) as nodes, contextlib.ExitStack() as stack:
        survivor, *leaders = nodes
        load, client = Load(survivor, keys_led_by(leaders)), survivor.connect()
        stack.callback(load.stop)
        load.start()
        await_deliveries(load)
        for kills in range(1, args.kills + 1):
            leader = random.choice(leaders)
            kill_during_burst(load, leader, client)
            await_deliveries(load)
            leader.start(survivor)
            settle(nodes)
            if kills % 10 == 0 or kills == args.kills:
                print(f"{kills} leaders killed", flush=True)
        drain(load, client, checks)
    check(load, checks)
    checks.end()


if __name__ == "__main__":
    main()
