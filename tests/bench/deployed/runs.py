"""The record of the jobs that have run, without I/O.

Jobs form chains: job n enqueues job n + CHAINS, unless it is the last of its chain.
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

WORKERS = 16
# More than the workers, so that a worker finds its next job waiting.
CHAINS = 24


class Run(NamedTuple):
    number: int
    worker: str
    is_last: bool


def parse(text: str) -> list[Run]:
    """Ignores a line that is still being written."""
    lines = (line.split() for line in text.split("\n")[:-1])
    return [Run(int(number), worker, end == "last") for number, worker, end in lines]


def missing(first_jobs: Sequence[int], runs: Sequence[Run]) -> set[int]:
    """The jobs that were enqueued and have not run."""
    return _enqueued(first_jobs, runs) - {run.number for run in runs}


def surplus(first_jobs: Sequence[int], runs: Sequence[Run]) -> set[int]:
    """The jobs that have run more often than they were enqueued."""
    return set(Counter(run.number for run in runs) - Counter(_enqueued(first_jobs, runs)))


def _enqueued(first_jobs: Sequence[int], runs: Sequence[Run]) -> set[int]:
    return {*first_jobs, *(run.number + CHAINS for run in runs if not run.is_last)}
