"""A client that writes rising numbers to keys in many slots, and knows which must survive."""

import contextlib
import math
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from tests.harness.nodes import Node
from tests.harness.resp import Client, Refused, Reply, encode
from tests.harness.waiting import PATIENCE, until

KEYS = [f"key:{number}" for number in range(300)]
PAUSE_SECONDS = 0.005


def outcomes(port: int, commands: Sequence[Sequence[object]]) -> Iterator["Reply | Refused"]:
    """The replies and errors of one pipeline. They end early if the node is down."""
    with contextlib.suppress(ConnectionError), contextlib.closing(Client(port)) as client:
        client.socket.sendall(b"".join(encode(*words) for words in commands))
        for _ in commands:
            try:
                yield client.reply()
            except Refused as refusal:
                yield refusal


def keys_led_by(node: Node, candidates: int) -> list[str]:
    keys = [f"{node.name}:{number}" for number in range(candidates)]
    replies = outcomes(node.ports["cluster-client"], [("EXISTS", key) for key in keys])
    return [key for key, reply in zip(keys, replies, strict=True) if not isinstance(reply, Refused)]


def read(node: Node) -> dict[str, int]:
    """The numbers of the keys that are served, with 0 for a missing key."""
    replies = zip(KEYS, outcomes(node.port, [("GET", key) for key in KEYS]), strict=False)
    return {key: int(reply or 0) for key, reply in replies if isinstance(reply, bytes | None)}


def serves_all_slots(node: Node) -> bool:
    """Whether DBSIZE, which visits every slot, succeeds, and every key can be read."""
    is_counted = any(isinstance(it, bytes) for it in outcomes(node.port, [("DBSIZE",)]))
    return is_counted and len(read(node)) == len(KEYS)


class Writes:
    def __init__(self) -> None:
        self.error_codes: set[str] = set()
        self._number = 0
        # The time, key and number of each acknowledgment, in order.
        self._acknowledged: list[tuple[float, str, int]] = []

    def write(self, node: Node) -> bool:
        """Writes every key once, and returns whether all writes were acknowledged."""
        self._number += 1
        before, commands = len(self._acknowledged), [("SET", key, self._number) for key in KEYS]
        for key, reply in zip(KEYS, outcomes(node.port, commands), strict=False):
            if isinstance(reply, Refused):
                self.error_codes.add(str(reply).split()[0])
            else:
                self._acknowledged.append((time.monotonic(), key, self._number))
        return len(self._acknowledged) - before == len(KEYS)

    def write_all(self, node: Node) -> None:
        assert until(PATIENCE, lambda: self.write(node)), f"writes fail: {self.error_codes}"

    def interrupt(self, node: Node, seconds: float, failure: Callable[[], None]) -> float:
        """Calls `failure` after `seconds` of writes, and returns the time of the call."""
        self.write_all(node)
        stopped, end = threading.Event(), time.monotonic() + seconds

        def keep_writing() -> None:
            while not stopped.wait(PAUSE_SECONDS):
                self.write(node)

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(keep_writing)
            try:
                assert until(PATIENCE, lambda: self._acknowledged[-1][0] > end), self.error_codes
                failed_at = time.monotonic()
                failure()
            finally:
                stopped.set()
            writer.result()
        return failed_at

    def first_loss(self, numbers: dict[str, int]) -> float:
        """When the first write that `numbers` lacks was acknowledged, or infinity."""
        lost = (at for at, key, number in self._acknowledged if numbers.get(key, number) < number)
        return next(lost, math.inf)

    def assert_kept(self, node: Node, before: float = math.inf) -> float:
        """Checks the writes that were acknowledged before that time. Returns `first_loss`."""
        numbers: dict[str, int] = {}

        def is_all_read() -> bool:
            numbers.update(read(node) | numbers)
            return len(numbers) == len(KEYS)

        assert until(PATIENCE, is_all_read), f"only {len(numbers)} keys are served"
        lost_at = self.first_loss(numbers)
        assert lost_at >= before, "an acknowledged write is lost"
        return lost_at
