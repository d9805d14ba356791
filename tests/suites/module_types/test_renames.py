"""Large keys of every type move between slots through a failover, a power cut and a restore.

The model is a node on which the same keys get the same edits, but keep their names. Needs root.
"""

import contextlib
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.harness.nodes import Node, cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import FAILOVER_ERRORS, Client, Refused, Reply
from tests.harness.waiting import PATIENCE, until
from tests.suites.module_types.histories import REFUSALS
from tests.suites.module_types.models import strings_of
from tests.suites.power_cuts.machines import FLAGS, boot, cut_power, machines

# So many elements exceed what moves in one message.
ELEMENTS, PADDING = 300, "x" * 8000
PAUSE_SECONDS = 0.2
EXPIRY = 99_999_999_999
SCRIPT = "redis.call('RENAME', KEYS[1], KEYS[2]) return redis.call(unpack(ARGV))"
# The forms of a move: RENAME, RENAMENX, MULTI, and a script that also edits the value.
FORMS = 4
# A node holds each value once, and may be this much larger than the model.
MEMORY_MARGIN_BYTES = 2 << 20


@dataclass
class MovingKey:
    """Move number n renames `name:n` to `name:n+1`, so a repeated or late move changes nothing.

    In a command, `@` is the key, `#` a number, and `~` the padding. `;` separates commands.
    """

    name: str
    setup: str
    edit: str
    reads: str
    # All earlier moves are known to have taken effect.
    position: int = 0

    def create(self, client: Client, key: str) -> None:
        for command in expand(self.setup, key, 0):
            client.call(*command)
        for number in range(1, ELEMENTS + 1):
            client.call_all(expand(self.edit, key, number))
        client.call("EXPIREAT", key, EXPIRY)

    def move(self, client: Client) -> None:
        old, new = (f"{self.name}:{self.position + it}" for it in (0, 1))
        try:
            match self.position % FORMS:
                case 0:
                    client.call("RENAME", old, new)
                case 1:
                    client.call("RENAMENX", old, new)
                case 2:
                    client.call_all([("MULTI",), ("COPY", old, new), ("DEL", old), ("EXEC",)])
                case _:
                    client.call("EVAL", SCRIPT, 2, old, new, *self._edit_at(new, self.position))
        except Refused as error:
            # After this error, an earlier try without a reply has taken effect.
            if "no such key" not in str(error):
                raise
        self.position += 1

    def check(self, client: Client, model: Client, position_min: int) -> None:
        [key] = strings_of(client.call_patiently("KEYS", f"{self.name}:*"))
        position = int(key.split(b":")[1])
        assert position_min <= position <= self.position + 1, key
        model.call("COPY", self.name, edited := f"{{{self.name}}}:edited")
        for number in range(FORMS - 1, position, FORMS):
            model.call(*self._edit_at(edited, number))
        is_equal = self._contents(client, key.decode()) == self._contents(model, edited)
        assert is_equal, f"{key!r} differs from its model"
        model.call("DEL", edited)

    def _edit_at(self, key: str, position: int) -> list[str]:
        return expand(self.edit.replace("~", ""), key, ELEMENTS + 1 + position)[0]

    def _contents(self, client: Client, key: str) -> list[Reply]:
        replies = client.call_all(expand(f"{self.reads}; EXPIRETIME @", key, 0))
        if self.name in {"hash", "set"}:
            # Each cluster orders these by its own hash function.
            replies[0] = [*sorted(strings_of(replies[0]))]
        return replies


def expand(commands: str, key: str, number: int) -> list[list[str]]:
    text = commands.replace("@", key).replace("#", str(number)).replace("~", PADDING)
    return [command.split(" ") for command in text.split("; ")]


def moving_keys() -> list[MovingKey]:
    field_ttl = f"HSETEX @ EXAT {EXPIRY} FIELDS 1 f v"
    items = " ".join(map(str, range(-7000, 2 * ELEMENTS)))
    # A filter stores only the blocks that have items.
    batches = (" ".join(map(str, range(it, it + 200))) for it in range(-7000, 0, 200))
    blocks = "; ".join(f"BF.INSERT @ CAPACITY 9000000 ITEMS {it}" for it in batches)
    return [
        MovingKey("hash", field_ttl, "HSET @ # #~", "HGETALL @; HEXPIRETIME @ FIELDS 2 f 1"),
        MovingKey("list", "RPUSH @ last", "LPUSH @ #~", "LRANGE @ 0 -1"),
        MovingKey("set", "SADD @ 0", "SADD @ #~", "SMEMBERS @"),
        MovingKey("zset", "ZADD @ 0 0", "ZADD @ -# #~", "ZRANGE @ 0 -1 WITHSCORES"),
        MovingKey("stream", "XGROUP CREATE @ g 0 MKSTREAM", "XADD @ # f #~", "XRANGE @ - +"),
        MovingKey("document", "JSON.SET @ $ []", 'JSON.ARRAPPEND @ $ "#~"', "JSON.GET @"),
        MovingKey("filter", blocks, "BF.ADD @ #", f"BF.MEXISTS @ {items}"),
        MovingKey("string", "SETRANGE @ 100000 x", "APPEND @ #~", "GET @"),
    ]


@contextlib.contextmanager
def moving(keys: Sequence[MovingKey], nodes: Sequence[Node]) -> Iterator[Callable[[], None]]:
    """Moves all keys before, during and after the block, which can wait for progress too."""
    stopped = threading.Event()

    def keep_moving(key: MovingKey, node_number: int) -> None:
        while not stopped.wait(PAUSE_SECONDS):
            node_number += 1
            try:
                with contextlib.closing(nodes[node_number % len(nodes)].connect()) as client:
                    key.move(client)
            except Refused as error:
                reason = str(error).removeprefix("EXECABORT Transaction discarded because of: ")
                assert reason.startswith(REFUSALS + FAILOVER_ERRORS), error
            except ConnectionError:
                pass

    def await_progress() -> None:
        goals = [key.position + 2 for key in keys]

        def has_progressed() -> bool:
            for mover in movers:
                if mover.done():
                    mover.result()
            return all(key.position >= goal for key, goal in zip(keys, goals, strict=True))

        assert until(PATIENCE, has_progressed), "moves keep failing"

    with ThreadPoolExecutor(len(keys)) as pool:
        movers = [pool.submit(keep_moving, key, number) for number, key in enumerate(keys)]
        try:
            await_progress()
            yield await_progress
            await_progress()
        finally:
            stopped.set()
    for mover in movers:
        mover.result()


def check(keys: list[MovingKey], positions: list[int], nodes: Sequence[Node], model: Node) -> None:
    with (
        contextlib.closing(nodes[0].connect()) as client,
        contextlib.closing(model.connect()) as it,
    ):
        for key, position in zip(keys, positions, strict=True):
            key.check(client, it, position)
        assert client.call("DBSIZE") == b"%d" % len(keys)
    bytes_max = stored_bytes(model) + MEMORY_MARGIN_BYTES
    assert until(PATIENCE, lambda: max(map(stored_bytes, nodes)) < bytes_max), "a value has leaked"


def stored_bytes(node: Node) -> float:
    return node.metrics()["piccolo_memory_used_bytes"]


def piccolo(*words: str | Path) -> None:
    subprocess.run([PICCOLO, *words], check=True, timeout=PATIENCE)


def test_moving_keys_equal_the_model_after_each_fault(tmp_path: Path) -> None:
    keys = moving_keys()

    def positions() -> list[int]:
        return [key.position for key in keys]

    with cluster(PICCOLO, 1, FLAGS) as [model]:
        with machines(3, "--sync=always") as nodes:
            for node, suffix in ((model, ""), (nodes[0], ":0")):
                with contextlib.closing(node.connect()) as client:
                    for key in keys:
                        key.create(client, key.name + suffix)

            with moving(keys, nodes) as await_progress:
                nodes[1].kill()
                await_progress()
                nodes[1].boot()
                settle(nodes)
            check(keys, positions(), nodes, model)

            with moving(keys, nodes):
                cut_power(nodes)
                boot(nodes)
                settle(nodes)
            check(keys, positions(), nodes, model)

            with moving(keys, nodes):
                positions_before_backup = positions()
                piccolo("backup", tmp_path / "backup", f"--from=127.0.0.1:{nodes[0].port}")
        with cluster(PICCOLO, 1, FLAGS) as [target]:
            piccolo("restore", tmp_path / "backup", f"--to=127.0.0.1:{target.port}")
            check(keys, positions_before_backup, [target], model)
