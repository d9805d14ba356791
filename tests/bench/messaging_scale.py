"""CPU of a message in a cluster of 12 nodes, over that in a cluster of 3.

One publisher and one subscriber use different nodes. The pipelines rotate through 64 channels, so
that the result does not depend on the hash of one name. Each round measures both clusters: the CPU
time of all nodes under load, less their idle CPU time for the same duration.

  python3 -m tests.bench.messaging_scale [--rounds 5] [--seconds 3] [--pipeline 1]
"""

import argparse
import contextlib
import time
from collections.abc import Sequence
from statistics import median

from tests.bench import lockstep, samples
from tests.bench.subjects import ONE_SHARD
from tests.harness import goals
from tests.harness.nodes import Node, cluster
from tests.harness.project import PICCOLO
from tests.harness.usage import cpu_s, idle_cores

RATIO_MAX = 1.2


def connect(
    args: argparse.Namespace, nodes: Sequence[Node], stack: contextlib.ExitStack
) -> list[lockstep.Step]:
    publisher, subscriber = (lockstep.connect(node, stack) for node in nodes[:2])
    channels = [f"channel:{number}" for number in range(args.channels)]
    lockstep.subscribe(subscriber, channels)
    return [lockstep.publish([publisher], [subscriber], name, args.pipeline) for name in channels]


def microseconds(nodes: Sequence[Node], steps: Sequence[lockstep.Step], seconds: float) -> float:
    """CPU time of all nodes for one message."""
    idle = idle_cores(nodes, seconds)
    began, before = time.monotonic(), cpu_s(nodes)
    messages = lockstep.repeat(steps, seconds)
    cost = (cpu_s(nodes) - before - idle * (time.monotonic() - began)) * 1e6 / messages
    print(f"{len(nodes):2} nodes: {cost:.2f} us for each of {messages} messages, idle {idle:.1%}")
    samples.record(f"a message among {len(nodes)} nodes", "piccolo", cpu_us=cost)
    return cost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--nodes", type=int, nargs=2, default=[3, 12], help="2 or more each")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="of one measurement")
    parser.add_argument("--calm", type=float, default=10, help="seconds to drop surplus replicas")
    parser.add_argument("--pipeline", type=int, default=1)
    parser.add_argument("--channels", type=int, default=64)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(cluster(args.piccolo, n, ONE_SHARD)) for n in args.nodes]
        loads = [(nodes, connect(args, nodes, stack)) for nodes in clusters]
        time.sleep(args.calm)
        rounds = [[microseconds(*load, args.seconds) for load in loads] for _ in range(args.rounds)]
    what = f"CPU of a message with {args.nodes[1]} nodes over that with {args.nodes[0]}"
    goals.at_most(what, median(large / small for small, large in rounds), RATIO_MAX)


if __name__ == "__main__":
    main()
