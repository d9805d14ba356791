"""The cells of the table of round trips, and which of them may share a cluster. No I/O."""

import dataclasses
from collections.abc import Sequence
from typing import NamedTuple

from tests.bench.deployed.operations import BUCKETS, WORKLOADS, Operation, job, job_as_transaction

# Leaders gather only in a cluster of this size, in which each node holds every slot.
REPLICAS = 3
ONE_NODE, SPREAD = "clients on one node", "clients on all nodes"
PLACEMENTS = {"one": ONE_NODE, "spread": SPREAD}


@dataclasses.dataclass(frozen=True)
class Row:
    operation: Operation
    clients: int
    # The most round trips on three nodes, for each of PLACEMENTS.
    floors: tuple[float, float] | None = None
    # The list on which as many further clients are blocked.
    blocked_on: str | None = None

    @property
    def title(self) -> str:
        return f"{self.operation.title}, {self.clients} clients"


# No default key group matches it.
_PREFIX = "shop:mail:"
ROWS = {
    "get": Row(WORKLOADS["get"], 3, (1.15, 1.8)),
    "set": Row(WORKLOADS["set"], 3, (2.3, 3.0)),
    "multi-2": Row(WORKLOADS["multi-2"], 3, (3.2, 5)),
    "multi-one-hot": Row(WORKLOADS["multi-one-hot"], 15, (9, 11)),
    "multi-two-hot": Row(WORKLOADS["multi-two-hot"], 15),
    "job": Row(job("script on shared keys", _PREFIX), 15, (15, 18)),
    "job-multi": Row(job_as_transaction("the script's calls as one MULTI", _PREFIX), 15),
    "job-blocked": Row(job("script with blocked workers", _PREFIX), 15, None, _PREFIX + "wait"),
    "buckets": Row(BUCKETS, 15),
}
DEFAULT_ROWS = ["get", "set", "multi-2", "multi-one-hot", "job", "job-multi"]
# No cell may profit from leaders that only another load would gather. These rows, slowest first,
# differ only in their rates. With spread clients, even rare conflicts of MULTIs could matter.
_SHARING = {ONE_NODE: ("multi-2", "set", "get"), SPREAD: ("set", "get")}


class Group(NamedTuple):
    """The cells of one cluster. The first row's load warms it up."""

    placement: str
    rows: Sequence[Row]


def with_size(title: str, nodes: int) -> str:
    """Keeps the samples of a larger cluster apart from those of three nodes, and their floors."""
    return title if nodes == REPLICAS else f"{title}, {nodes} nodes"


def groups(names: Sequence[str], placement: str, nodes: int = REPLICAS) -> list[Group]:
    if nodes > REPLICAS:
        return [Group(placement, [ROWS[name] for name in names])]
    shared = [ROWS[name] for name in _SHARING[placement] if name in names]
    alone = [[ROWS[name]] for name in names if name not in _SHARING[placement]]
    return [Group(placement, rows) for rows in (shared, *alone) if rows]
