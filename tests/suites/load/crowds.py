"""Checks that nodes keep serving with thousands of idle clients, or hundreds of greedy ones.

idle    3000 clients on one of three nodes that were started with a soft limit of 1024 files: a new
        client, an operator and a restarted peer are still served.
unread  200 clients send GETs and read nothing, on a node with --max-memory 100m and 4 GB of address
        space: the node survives, keeps serving another client, and frees the memory afterward.
queued  The same with clients that endlessly queue commands after MULTI.
long    The same with GETs of values of 100 kB.
mget    The same with MGETs of 3000 such values, in 50 slots.
exec    The same with transactions of 3000 GETs of them.
keys    The same with KEYS, whose reply has 30 MB.

Latencies are printed beside their goals, but fail nothing: `tests/bench/run crowds` shows them.

  python3 -m tests.suites.load.crowds [--shards 2] [CROWD ...]
"""

import argparse
import resource
import selectors
import socket
import time

from tests.harness import goals
from tests.harness.checks import Checks
from tests.harness.nodes import cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import encode
from tests.harness.waiting import PATIENCE, until

IDLE_CLIENTS = 3000
GREEDY_CLIENTS = 200
ANSWER_SECONDS_MAX = 1
# A node's maximum resident memory after the clients disconnect, and the goal for how soon.
LEFT_MIB_MAX = 150
LEFT_SECONDS = 30
VALUE = b"x" * 1000
LONG_KEYS = [f"long:{number}" for number in range(50)]
LONG_GETS = b"".join(encode("GET", key) for key in LONG_KEYS) * 60
# What each client of a crowd sends once, and what it repeats for as long as the node reads.
GREEDY = {
    "unread": (b"", encode("GET", "small") * 2000),
    "queued": (encode("MULTI"), encode("SET", "other", VALUE * 100)),
    "long": (b"", LONG_GETS),
    "mget": (b"", encode("MGET", *LONG_KEYS * 60)),
    "exec": (b"", encode("MULTI") + LONG_GETS + encode("EXEC")),
    "keys": (b"", encode("KEYS", "*")),
}


def idle(args, checks):
    with cluster(args.piccolo, 3, inside=["prlimit", "--nofile=1024:"]) as nodes:
        crowded, _, neighbour = nodes
        crowd = [crowded.connect() for _ in range(IDLE_CLIENTS)]
        neighbour.stop()
        neighbour.start(seed=crowded)
        settle(nodes)
        sets = [("SET", key, 1) for key in range(100)]
        for what, question in {
            "PING of a new client": lambda: crowded.connect().call("PING") == b"PONG",
            "/readyz": crowded.is_ready,
            "100 SETs at a restarted neighbour": lambda: neighbour.connect().call_all(sets),
        }.items():
            goals.at_most(f"seconds for {what}", timed(question), ANSWER_SECONDS_MAX)
        checks.holds("the crowd is served", all(one.call("PING") == b"PONG" for one in crowd))


def greedy(args, checks, first, again):
    inside = ["prlimit", f"--as={4_000_000 << 10}"]
    flags = ["--max-memory=100m", f"--shards={args.shards}"]
    with cluster(args.piccolo, 1, flags, inside) as [node]:
        fill(node.connect())
        other, crowd = node.connect(), Crowd(node.port, first, again)
        longest, most, end = 0, 0, time.monotonic() + args.seconds
        while time.monotonic() < end:
            longest = max(longest, timed(lambda: is_served(other)))
            most = max(most, resident_mib(node))
            crowd.speak()
        print(f"{most:.0f} MiB resident at most, {crowd.cut_off} clients cut off")
        crowd.leave()
        goals.at_most("seconds that another client waits", longest, ANSWER_SECONDS_MAX)
        left = time.monotonic()
        until(PATIENCE, lambda: resident_mib(node) <= LEFT_MIB_MAX)
        goals.at_most("seconds until the memory is returned", time.monotonic() - left, LEFT_SECONDS)
        checks.at_most("MiB resident afterwards", round(resident_mib(node)), LEFT_MIB_MAX)


def is_served(client):
    # On a slow host, a command for another shard can wait longer than --leader-wait.
    is_written = client.call_patiently("SET", "small", VALUE) == b"OK"
    return is_written and client.call_patiently("GET", "small") == VALUE


def fill(client):
    client.call_all([("SET", key, VALUE * 100) for key in LONG_KEYS])
    client.call_all([("SET", f"{number:01000}", 1) for number in range(30_000)])


class Crowd:
    """Clients that only write. Each is registered with its unsent bytes."""

    def __init__(self, port, first, again):
        self.selector, self.again, self.cut_off = selectors.DefaultSelector(), memoryview(again), 0
        for _ in range(GREEDY_CLIENTS):
            stream = socket.create_connection(("127.0.0.1", port))
            stream.setblocking(False)
            self.selector.register(stream, selectors.EVENT_WRITE, first)

    def speak(self):
        for key, events in self.selector.select(0.05):
            stream, words = key.fileobj, key.data or self.again
            try:
                self.selector.modify(stream, events, words[stream.send(words) :])
            except BlockingIOError:
                continue
            except ConnectionError:
                self.selector.unregister(stream)
                stream.close()
                self.cut_off += 1

    def leave(self):
        for key in self.selector.get_map().values():
            key.fileobj.close()
        self.selector.close()


def timed(question):
    """Seconds that the call takes. It must return a true value."""
    began = time.monotonic()
    if not question():
        raise RuntimeError("a wrong answer")
    return time.monotonic() - began


def resident_mib(node):
    return node.metrics()["process_resident_memory_bytes"] / (1 << 20)


def main():
    crowds = ["idle", *GREEDY]
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("what", nargs="*", help=f"{', '.join(crowds)}; all unless said")
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--seconds", type=float, default=15, help="of each crowd but the idle one")
    parser.add_argument("--shards", type=int, default=2, help="of the node that those meet")
    args, checks = parser.parse_args(), Checks()
    if unknown := set(args.what) - set(crowds):
        parser.error(f"no such crowd: {', '.join(unknown)}")
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    for what in args.what or crowds:
        print(what)
        try:
            if what in GREEDY:
                greedy(args, checks, *GREEDY[what])
            else:
                idle(args, checks)
        except OSError as error:
            checks.holds(f"the node answers: {error}", False)
    checks.end()


if __name__ == "__main__":
    main()
