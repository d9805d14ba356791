"""Concurrent edits of one key, and their comparison with a model.

Each edit appends its number to a log in the same atomic step. The log therefore tells the order of
the edits, and whether those without a reply took effect.
"""

import contextlib
import itertools
import json
import math
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from random import Random

from tests.harness.nodes import Node
from tests.harness.resp import FAILOVER_ERRORS, Client, Refused, Reply
from tests.harness.waiting import PATIENCE, until
from tests.suites.module_types.models import Document, Edit, Model, read_json, strings_of

CLIENTS_PER_KEY = 3
PAUSE_SECONDS = 0.02
# The acknowledged edits of each key that count as progress.
PROGRESS_EDITS = 10
# The errors which promise that nothing has changed.
REFUSALS = ("CLUSTERDOWN", "BUSY", "LOADING")
SCRIPT = "return {redis.call(unpack(ARGV, 2)), redis.call('RPUSH', KEYS[2], ARGV[1])}"


@dataclass
class Attempt:
    edit: Edit
    # The edit's reply, and the length of the log after it.
    replies: Reply = None
    acknowledged_at: float = math.inf
    is_refused: bool = False


class History:
    """Edits in transactions and scripts. The log is a list, by default in the key's slot."""

    def __init__(self, model: Model, log_key: str = "") -> None:
        self.model, self._log_key = model, log_key or f"{{{model.key}}}:log"
        self.attempts: dict[int, Attempt] = {}
        self.acknowledged: list[int] = []
        self._numbers = itertools.count()

    def attempt(self, client: Client, random: Random) -> None:
        number = next(self._numbers)
        attempt = self.attempts[number] = Attempt(self._edit(number, random))
        try:
            attempt.replies = self._send(client, number, attempt.edit)
        except Refused as error:
            reason = str(error).removeprefix("EXECABORT Transaction discarded because of: ")
            attempt.is_refused = reason.startswith(REFUSALS)
            if not reason.startswith(REFUSALS + FAILOVER_ERRORS):
                raise AssertionError(attempt.edit.command[:3]) from error
            raise
        attempt.acknowledged_at = time.monotonic()
        self.acknowledged.append(number)

    def check(self, client: Client, complete_before: float = math.inf) -> None:
        """Only edits that were acknowledged at that time or later may be missing."""
        log, key = self._read_log(client), self.model.key
        assert len(set(log)) == len(log), f"{key}: an edit was applied twice"
        for number in self.attempts.keys() - log:
            assert self.attempts[number].acknowledged_at >= complete_before, f"{key}: {number} lost"
        self.model.reset()
        for length, number in enumerate(log, 1):
            attempt = self.attempts[number]
            expected = [attempt.edit.apply(), b"%d" % length]
            assert not attempt.is_refused, f"{key}: {number} was refused, but applied"
            assert attempt.replies in (None, expected), (attempt, expected)
        if not self.model.matches(client):
            # An edit without a reply may have taken effect between the reads.
            assert self._read_log(client) != log, f"{key} differs from its model"
            self.check(client, complete_before)

    def _edit(self, _number: int, random: Random) -> Edit:
        return self.model.edit(random)

    def _send(self, client: Client, number: int, edit: Edit) -> Reply:
        keys = self.model.key, self._log_key
        if number % 2:
            return client.call("EVAL", SCRIPT, len(keys), *keys, number, *edit.command)
        append = ("RPUSH", self._log_key, number)
        return client.call_all([("MULTI",), edit.command, append, ("EXEC",)])[-1]

    def _read_log(self, client: Client) -> list[int]:
        return list(map(int, strings_of(client.call("LRANGE", self._log_key, 0, -1))))


class PlainHistory(History):
    """Edits as single commands. Each inserts a row at the front, so the document is its own log."""

    model: Document

    def _edit(self, number: int, random: Random) -> Edit:
        row = {"number": number, "text": "x" * random.randrange(1500)}

        def insert() -> Reply:
            self.model.value["rows"].insert(0, row)
            return b"%d" % len(self.model.value["rows"])

        return Edit(("JSON.ARRINSERT", self.model.key, ".rows", 0, json.dumps(row)), insert)

    def _send(self, client: Client, _number: int, edit: Edit) -> Reply:
        length = client.call(*edit.command)
        assert isinstance(length, bytes)
        return [length, b"%d" % (int(length) - self.model.rows)]

    def _read_log(self, client: Client) -> list[int]:
        numbers = read_json(client, self.model.key, "$.rows[*].number")
        assert isinstance(numbers, list)
        return numbers[::-1]


@contextlib.contextmanager
def editing(
    histories: Sequence[History], nodes: Sequence[Node], seeds: Random
) -> Iterator[Callable[[], None]]:
    """Edits all keys before, during and after the block, which can wait for progress too."""
    stopped = threading.Event()

    def keep_editing(history: History, random: Random) -> None:
        while not stopped.wait(PAUSE_SECONDS):
            with (
                contextlib.suppress(ConnectionError, Refused),
                contextlib.closing(random.choice(nodes).connect()) as client,
            ):
                while not stopped.wait(PAUSE_SECONDS):
                    history.attempt(client, random)

    def await_progress() -> None:
        goals = {it: len(it.acknowledged) + PROGRESS_EDITS for it in histories}

        def has_progressed() -> bool:
            for writer in writers:
                if writer.done():
                    writer.result()
            return all(len(it.acknowledged) >= goal for it, goal in goals.items())

        assert until(PATIENCE, has_progressed), "edits keep failing"

    with ThreadPoolExecutor(CLIENTS_PER_KEY * len(histories)) as pool:
        writers = [
            pool.submit(keep_editing, history, Random(seeds.random()))
            for history in CLIENTS_PER_KEY * list(histories)
        ]
        try:
            await_progress()
            yield await_progress
            await_progress()
        finally:
            stopped.set()
    for writer in writers:
        writer.result()
