"""An hour's worth of traffic on a cache whose keys would need twice its memory.

That is 18 million requests (5000 per second), sent as fast as they are answered. Half are writes of
values with random sizes, and a third of the writes set a TTL. No request may be refused, and a read
must find the last value or none. Memory must stay near the limit, both by the node's accounting and
as resident memory above that of the empty process.

Followers do not serve reads. So at the end each node is killed and restarted in turn, and after
each failover the cluster must have exactly the same keys and values.

  python3 -m tests.suites.load.full_cache [--nodes 1 3] [--requests 18000000]
"""

import argparse
import random
import zlib

from tests.harness.checks import Checks
from tests.harness.nodes import cluster, settle
from tests.harness.project import PICCOLO

VALUE_BYTES_MAX = 2000
# Both are multiples of the memory limit. The guide promises the second.
USED_MAX = 1.1
RESIDENT_MAX = 1.2
PIPELINE = 500
# Pipelines between two memory samples.
LOOK = 10
# A TTL longer than any run, so that a missing key must have been evicted.
LIFE_SECONDS = 86400
USED, RESIDENT = "piccolo_memory_used_bytes", "process_resident_memory_bytes"


class Traffic:
    """Seeded random requests, and the checksum of each key's last written value."""

    def __init__(self, keys):
        self.dice, self.keys, self.written = random.Random(7380), keys, {}
        self.noise = self.dice.randbytes(1 << 20)
        self.hits = self.wrong = 0

    def play(self, client):
        """Sends one pipeline and checks its replies."""
        commands, expected = [], []
        for _ in range(PIPELINE // 2):
            key = self.key()
            commands += [("GET", key)]
            expected.append(self.written.get(key))
            commands += [self.write()]
        for found, checksum in zip(client.call_all(commands)[::2], expected, strict=True):
            if found is not None:
                self.hits += 1
                self.wrong += zlib.crc32(found) != checksum

    def key(self):
        return b"key:%d" % self.dice.randrange(self.keys)

    def write(self):
        key, start = self.key(), self.dice.randrange(len(self.noise) - VALUE_BYTES_MAX)
        value = self.noise[start : start + self.dice.randrange(VALUE_BYTES_MAX)]
        self.written[key] = zlib.crc32(value)
        return ("SET", key, value) if start % 3 else ("SET", key, value, "EX", LIFE_SECONDS)


def load(nodes, traffic, args, checks):
    clients, limit = [node.connect() for node in nodes], args.limit_mib << 20
    empty = min(node.metrics()[RESIDENT] for node in nodes)
    used = resident = 0
    for number in range(args.requests // PIPELINE):
        traffic.play(clients[number % len(clients)])
        if number % LOOK == 0:
            for metrics in (node.metrics() for node in nodes):
                used, resident = max(used, metrics[USED]), max(resident, metrics[RESIDENT])
    evicted = sum(node.metrics()["piccolo_evicted_keys_total"] for node in nodes)
    checks.holds(f"no error, {traffic.hits} hits, {evicted:.0f} evicted", traffic.hits and evicted)
    checks.at_most("wrong values", traffic.wrong, 0)
    checks.at_most("used memory, in limits", used / limit, USED_MAX)
    what = f"resident memory ({resident / limit:.2f} in all) above that of the empty node"
    checks.at_most(what, (resident - empty) / limit, RESIDENT_MAX)


def compare_copies(nodes, traffic, checks):
    # Turn eviction off. A restarted node has no memory limit either.
    for node in nodes:
        node.connect().call("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction")
    held = contents(nodes[0], traffic)
    checks.holds(f"{len(held)} keys have their last value", held.items() <= traffic.written.items())
    for at, node in enumerate(nodes):
        other = nodes[at - 1]
        node.kill()
        differing = {key for key, _ in contents(other, traffic).items() ^ held.items()}
        checks.at_most(f"keys that differ without {node.name}", len(differing), 0)
        node.start(seed=other)
        settle(nodes)


def contents(node, traffic):
    """The checksum of each key that the cluster has."""
    client, keys, held = node.connect(), list(traffic.written), {}
    for start in range(0, len(keys), PIPELINE):
        lot = keys[start : start + PIPELINE]
        found = zip(lot, client.call_patiently("MGET", *lot), strict=True)
        held |= {key: zlib.crc32(value) for key, value in found if value is not None}
    return held


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--nodes", type=int, nargs="+", choices=[1, 3], default=[1, 3])
    parser.add_argument("--requests", type=int, default=18_000_000)
    parser.add_argument("--limit-mib", type=int, default=256)
    args, checks = parser.parse_args(), Checks()
    limit = args.limit_mib << 20
    for count in args.nodes:
        print(f"nodes: {count}")
        traffic = Traffic(keys=2 * limit // (VALUE_BYTES_MAX // 2))
        with cluster(args.piccolo, count, ["--evict=allkeys-lru"]) as nodes:
            for node in nodes:
                node.connect().call("CONFIG", "SET", "maxmemory", limit)
            load(nodes, traffic, args, checks)
            if count > 1:
                compare_copies(nodes, traffic, checks)
    checks.end()


if __name__ == "__main__":
    main()
