"""A watcher follows counters under increments, while a node joins, one leaves and one crashes.

Each change adds one, so a missing, duplicated, reordered or rolled back event shows in the next
value of its key.
"""

import contextlib
import dataclasses
import itertools
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.harness import nodes
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused, encode
from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.events import watching
from tests.suites.rest.gateway import Gateway

KEYS = [f"counter:{number}" for number in range(2000)]


@dataclasses.dataclass
class Outcome:
    changes: int
    seconds: float
    resets_before_crash: int
    resets: int


def raise_counters(node, rate, stop):
    redis, began, sent = node.connect(), time.monotonic(), 0
    commands = itertools.cycle([encode("INCR", key) for key in KEYS])
    while not stop.wait(0.005):
        due = min(int((time.monotonic() - began) * rate) - sent, 2 * len(KEYS))
        redis.socket.sendall(b"".join(itertools.islice(commands, due)))
        for _ in range(due):
            with contextlib.suppress(Refused):
                redis.reply()
        sent += due


def counters(node):
    values = node.connect().call_patiently("MGET", *KEYS)
    return {key: int(value or 0) for key, value in zip(KEYS, values, strict=True)}


class Mirror:
    """The counters as a watcher knows them."""

    def __init__(self):
        self.counters = dict.fromkeys(KEYS, 0)
        self.changes = self.resets = 0

    def follow(self, events, node):
        reread = set()
        for name, data, _ in events:
            if name == "reset":
                self.resets += 1
                self.counters, reread = counters(node), set(KEYS)
                continue
            assert name == "put", data
            key, value = data["key"], int(data["value"])
            # A value that was read after a reset may be ahead of the next event.
            step = value - self.counters[key]
            assert step == 1 or (step < 1 and key in reread), (data, step)
            reread.discard(key)
            self.counters[key] = value
            self.changes += 1


def watch_through_changes(replicas: int, rate: int) -> Outcome:
    """Offers `rate` increments a second. Fails at the first wrong event."""
    mirror, stop = Mirror(), threading.Event()

    def wait(condition):
        assert until(PATIENCE, lambda: following.done() or condition())
        assert not following.done(), following.result()

    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(2))
        flags = [f"--replicas={replicas}", "--down-grace=2", f"--drain={PATIENCE}"]
        # At the default pace, many increments meet a migration.
        paced = nodes.cluster(PICCOLO, 3, ["--shards=1", "--pin=off", *flags])
        stays, leaves, crashes = stack.enter_context(paced)
        rest = stack.enter_context(Gateway(stays))
        following = pool.submit(mirror.follow, stack.enter_context(watching(rest)), stays)
        stack.callback(rest.process.kill)
        stack.callback(stop.set)
        began, writing = time.monotonic(), pool.submit(raise_counters, stays, rate, stop)

        joins = stack.enter_context(nodes.joining(stays))
        nodes.settle([stays, leaves, crashes, joins])
        admin = f"--admin=127.0.0.1:{leaves.ports['admin']}"
        subprocess.run([PICCOLO, "leave", admin], check=True, stdout=subprocess.DEVNULL)
        assert leaves.process.wait(PATIENCE) == 0
        nodes.settle([stays, crashes, joins])
        resets_before_crash = mirror.resets
        crashes.kill()
        enough = mirror.changes + 5 * rate
        wait(lambda: mirror.changes > enough)
        stop.set()
        writing.result()
        seconds = time.monotonic() - began
        wait(lambda: mirror.counters == counters(stays))
    return Outcome(mirror.changes, seconds, resets_before_crash, mirror.resets)
