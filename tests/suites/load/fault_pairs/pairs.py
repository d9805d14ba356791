"""Which pairs are tried, and their names, such as `dead-link:n0:n1+restart:n0`."""

import itertools
import random
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tests.suites.load.fault_pairs.cluster import JOINER
from tests.suites.load.fault_pairs.faults import FAULTS, Crash, Fault, ReplacedDisk


class Condition(NamedTuple):
    name: str
    nodes: tuple[str, ...]

    @property
    def kind(self) -> type[Fault]:
        return FAULTS[self.name]

    def __str__(self) -> str:
        return ":".join((self.name, *self.nodes))


class Pair(NamedTuple):
    first: Condition
    second: Condition

    def __str__(self) -> str:
        return f"{self.first}+{self.second}"


def pairs_by_name(members: Sequence[str]) -> dict[str, Pair]:
    kinds = itertools.product(FAULTS, repeat=2)
    return {str(pair): pair for names in kinds for pair in _placements(names, members)}


def random_pairs(members: Sequence[str], seed: int) -> Iterator[Pair]:
    """Draws faults without replacement, so that a short run has all of them."""
    chance = random.Random(seed)
    while True:
        firsts, seconds = (chance.sample(list(FAULTS), len(FAULTS)) for _ in range(2))
        for names in zip(firsts, seconds, strict=True):
            if placements := _placements(names, members):
                yield chance.choice(placements)


def _placements(names: Sequence[str], members: Sequence[str]) -> list[Pair]:
    nodes = [*members, *filter(None, (FAULTS[name].extra_node for name in names))]

    def conditions(name: str) -> list[Condition]:
        # The last member never restarts, so that its leaks add up.
        allowed = [it for it in nodes if it != members[-1] or not FAULTS[name].ends_process]
        chosen = itertools.permutations(allowed, FAULTS[name].node_count)
        return [Condition(name, it) for it in chosen]

    pairs = itertools.starmap(Pair, itertools.product(*map(conditions, names)))
    return [pair for pair in pairs if _is_possible(*pair) and not _may_lose_writes(pair)]


def _is_possible(first: Condition, second: Condition) -> bool:
    if first.kind.needs_process and JOINER in first.nodes:
        return False
    if issubclass(first.kind, Crash) and second.kind.needs_process:
        return first.nodes != second.nodes
    return first != second


def _may_lose_writes(pair: Pair) -> bool:
    """Two crashes may not, because several seconds pass between them."""
    return all(condition.kind is ReplacedDisk for condition in pair)
