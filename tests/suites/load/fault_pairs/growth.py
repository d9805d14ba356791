"""Checks that the nodes' use of memory, files and disk space does not grow from pair to pair."""

import shutil
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from tests.harness.usage import resident
from tests.suites.load.fault_pairs.cluster import Cluster, Machine, require

MIB = 1 << 20
GROWTH_FACTOR_MAX = 1.1
# Buffers and the allocator reach their working size during the first faults.
TREND_PAIRS_MIN = 12
# What the manual asks operators to provide for this little data.
DISK_MIB_MAX = 64


class Resource(NamedTuple):
    name: str
    measure: Callable[[Machine], float]
    # Allowed beyond `GROWTH_FACTOR_MAX`.
    slack: float
    # Summarizes the first third of a run.
    baseline: Callable[[list[float]], float] = statistics.median


class Figure(NamedTuple):
    name: str
    early: float
    late: float
    # None if the run was too short to tell.
    limit: float | None


def _count_entries(folder: str | Path) -> int:
    return len(list(Path(folder).iterdir()))


AFTER_EACH_PAIR = (
    # The allocator keeps pages after a repair, which may come early or late in the third.
    Resource("resident MiB", lambda it: resident(it) / MIB, 8, baseline=max),
    Resource("MiB of keys", lambda it: it.metrics()["piccolo_memory_used_bytes"] / MIB, 0.5),
    Resource("open files", lambda it: _count_entries(f"/proc/{it.process.pid}/fd"), 2),
    Resource("threads", lambda it: _count_entries(f"/proc/{it.process.pid}/task"), 1),
)
DISK = Resource("MiB on disk", lambda it: shutil.disk_usage(it.directory).used / MIB, 1)
# The WAL grows until its next rewrite, so only rewritten WALs are comparable.
AFTER_REWRITE = (DISK, Resource("files on disk", lambda it: _count_entries(it.directory), 1))


class Growth:
    """Each measurement is that of the node that uses most."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._initial = self._measure_rewritten()
        self._samples = {it: [self._measure(it)] for it in (*AFTER_EACH_PAIR, DISK)}

    def sample(self) -> str:
        """Returns the measurements as text."""
        for resource, samples in self._samples.items():
            samples.append(self._measure(resource))
        return ", ".join(f"{values[-1]:.0f} {it.name}" for it, values in self._samples.items())

    def figures(self) -> Iterator[Figure]:
        """Compares the run's first third with the median of its last third."""
        for resource in AFTER_EACH_PAIR:
            samples = self._samples[resource]
            third = max(1, len(samples) // 3)
            early, late = resource.baseline(samples[:third]), statistics.median(samples[-third:])
            figure = _compare(resource, early, late)
            yield figure if len(samples) > TREND_PAIRS_MIN else figure._replace(limit=None)
        disk = self._samples[DISK]
        yield Figure(f"{DISK.name}, peak", disk[0], max(disk), DISK_MIB_MAX)
        if self._cluster.members():
            for it in map(_compare, AFTER_REWRITE, self._initial, self._measure_rewritten()):
                yield it._replace(name=f"{it.name}, rewritten")

    def _measure(self, resource: Resource) -> float:
        return max(map(resource.measure, self._cluster.members()))

    def _measure_rewritten(self) -> list[float]:
        for node in self._cluster.members():
            _rewrite_wal(node)
        return list(map(self._measure, AFTER_REWRITE))


def _compare(resource: Resource, early: float, late: float) -> Figure:
    return Figure(resource.name, early, late, early * GROWTH_FACTOR_MAX + resource.slack)


def _rewrite_wal(node: Machine) -> None:
    def is_idle() -> bool:
        return "aof_rewrite_in_progress:0" in str(node.call("INFO", "persistence"))

    for step in (is_idle, lambda: node.call("BGREWRITEAOF"), is_idle):
        require(f"{node.name} to rewrite its WAL", step)
