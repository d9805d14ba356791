"""A watcher while counters are raised, and a node joins, one leaves and one crashes.

Each change adds one, so an event that is missing, doubled, out of turn or taken back shows in the
next value of its key. PICCOLO_WATCH_RATE says how many changes a second have to be kept up.
"""

import contextlib
import itertools
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import nodes
from events import watching
from gateway import IS_FULL, PATIENCE, PICCOLO, Gateway, cluster
from resp import Refused, encode

RATE_MIN = int(os.environ.get("PICCOLO_WATCH_RATE", 0))
# Some more, since writes wait while a crashed leader is replaced.
RATE = max(500, RATE_MIN * 11 // 10)
KEYS = [f"counter:{number}" for number in range(2000)]


def raise_counters(node, stop):
    redis, began, sent = node.connect(), time.monotonic(), 0
    commands = itertools.cycle([encode("INCR", key) for key in KEYS])
    while not stop.wait(0.005):
        due = min(int((time.monotonic() - began) * RATE) - sent, 2 * len(KEYS))
        redis.socket.sendall(b"".join(itertools.islice(commands, due)))
        for _ in range(due):
            with contextlib.suppress(Refused):
                redis.reply()
        sent += due


def counters(node):
    values = node.connect().call("MGET", *KEYS)
    return {key: int(value or 0) for key, value in zip(KEYS, values, strict=True)}


class Mirror:
    """The counters as a watcher knows them."""

    def __init__(self):
        self.counters = dict.fromkeys(KEYS, 0)
        self.changes = self.resets = 0

    def follow(self, events, node):
        read_anew = set()
        for name, data, _ in events:
            if name == "reset":
                self.resets += 1
                self.counters, read_anew = counters(node), set(KEYS)
                continue
            assert name == "put", data
            key, value = data["key"], int(data["value"])
            # A reading may be ahead of the first event behind it.
            step = value - self.counters[key]
            assert step == 1 or (step < 1 and key in read_anew), (data, step)
            read_anew.discard(key)
            self.counters[key] = value
            self.changes += 1


@pytest.mark.parametrize("copies", [3, 1], ids=["three_copies", "one_copy"])
def test_each_change_comes_once_through_a_join_a_leave_and_a_crash(copies):
    if copies == 1 and not IS_FULL:
        pytest.skip("in the full set")
    mirror, stop = Mirror(), threading.Event()

    def wait(condition):
        assert nodes.until(PATIENCE, lambda: following.done() or condition())
        assert not following.done(), following.result()

    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(2))
        flags = [f"--replicas={copies}", "--down-grace=2", f"--drain={PATIENCE}"]
        stays, leaves, crashes = stack.enter_context(cluster(3, *flags))
        rest = stack.enter_context(Gateway(stays))
        following = pool.submit(mirror.follow, stack.enter_context(watching(rest)), stays)
        stack.callback(rest.process.kill)
        stack.callback(stop.set)
        began, writing = time.monotonic(), pool.submit(raise_counters, stays, stop)

        joins = stack.enter_context(nodes.joining(stays))
        nodes.settle([stays, leaves, crashes, joins])
        admin = f"--admin=127.0.0.1:{leaves.ports['admin']}"
        subprocess.run([PICCOLO, "leave", admin], check=True, stdout=subprocess.DEVNULL)
        assert leaves.process.wait(PATIENCE) == 0
        nodes.settle([stays, crashes, joins])
        assert mirror.resets == 0
        crashes.kill()
        enough = mirror.changes + 5 * RATE
        wait(lambda: mirror.changes > enough)
        stop.set()
        writing.result()
        seconds = time.monotonic() - began
        wait(lambda: mirror.counters == counters(stays))

    rate = mirror.changes / seconds
    print(f"\n{copies=}: {rate:.0f} a second, {mirror.changes} events, {mirror.resets} resets")
    # With one copy keys were lost, which must be told.
    assert (mirror.resets > 0) == (copies == 1)
    assert rate >= RATE_MIN
