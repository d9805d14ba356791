"""The cost of an idle cluster, and its failover time.

Starts clusters with default settings, and prints the maximum over the nodes of: datagram bytes
(without UDP and IP headers), bytes on links, and CPU time. Then kills a node, and writes to keys
that are spread over all nodes.

  python3 -m tests.bench.quiet [--nodes 3 12] [--seconds 30]
"""

import argparse
import time

from tests.harness import goals
from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused
from tests.harness.usage import cpu_s

# The next two goals are indexed by the number of nodes.
DATAGRAM_KB_MAX = {3: 1.5, 12: 8}
CORE_PERCENT_MAX = {3: 1}
FAILOVER_SECONDS_MAX = 2
# Seconds to wait while surplus replicas are dropped.
CALM_SECONDS = 10
KEYS = 200


def spent(node):
    """Totals so far: kB of datagrams, kB on links, and CPU time in hundredths of a second."""
    metrics, name = node.metrics(), 'piccolo_network_transmit_bytes_total{proto="%s"}'
    sent = [metrics[name % way] / 1000 for way in ("gossip", "peer")]
    return [*sent, 100 * cpu_s([node])]


def rates(nodes, seconds):
    """The highest per-second rate of any node, for each figure of `spent`."""
    before = [spent(node) for node in nodes]
    time.sleep(seconds)
    each = [
        [(now - then) / seconds for now, then in zip(spent(node), first, strict=True)]
        for node, first in zip(nodes, before, strict=True)
    ]
    return map(max, zip(*each, strict=True))


def failover(nodes):
    """Seconds from a crash until every key has been written."""
    client, began = nodes[0].connect(), time.monotonic()
    nodes[-1].kill()
    for key in range(KEYS):
        try:
            client.call("SET", key, 1)
        except Refused as refusal:
            if not str(refusal).startswith("UNKNOWN"):
                raise
            client.call("SET", key, 1)
    return time.monotonic() - began


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 12], help="3 or more each")
    parser.add_argument("--seconds", type=float, default=30)
    parser.add_argument("--calm-seconds", type=float, default=CALM_SECONDS, help="before measuring")
    args = parser.parse_args()
    for count in args.nodes:
        with cluster(args.piccolo, count) as nodes:
            time.sleep(args.calm_seconds)
            datagrams, links, percent = rates(nodes, args.seconds)
            print(
                f"one of {count} nodes: {datagrams:.1f} kB/s of datagrams, {links:.1f} on links,"
                f" {percent:.2f} % of a core"
            )
            if count in DATAGRAM_KB_MAX:
                goals.at_most("kB/s of datagrams", datagrams, DATAGRAM_KB_MAX[count])
            if count in CORE_PERCENT_MAX:
                goals.at_most("% of a core", percent, CORE_PERCENT_MAX[count])
            seconds = failover(nodes)
            goals.at_most("seconds from a crash to writes", seconds, FAILOVER_SECONDS_MAX)


if __name__ == "__main__":
    main()
