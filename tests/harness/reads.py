"""Where the reads of a cluster's clients were executed, according to the nodes' metrics."""

import dataclasses
from collections.abc import Sequence

from tests.harness.nodes import Node


@dataclasses.dataclass(frozen=True)
class Reads:
    total: float = 0
    forwarded: float = 0
    # An MGET counts once per slot.
    at_followers: float = 0

    def __add__(self, other: "Reads") -> "Reads":
        return Reads(*(vars(self)[name] + count for name, count in vars(other).items()))

    def __sub__(self, other: "Reads") -> "Reads":
        return Reads(*(vars(self)[name] - count for name, count in vars(other).items()))

    def __str__(self) -> str:
        local, followers = self.local_share(), self.at_followers
        return f"{self.total:.0f} reads, {local:.1%} local, {followers:.0f} at followers"

    def local_share(self) -> float:
        return (self.total - self.forwarded) / max(self.total, 1)


def count_reads(nodes: Sequence[Node]) -> Reads:
    """Since each node's start."""
    metrics = [node.metrics() for node in nodes]
    names = (f"piccolo_{kind}reads_total" for kind in ("", "forwarded_", "follower_"))
    return Reads(*(sum(one[name] for one in metrics) for name in names))
