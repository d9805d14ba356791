"""The figures of one measurement. No I/O."""

import math
import statistics
from collections import Counter

from tests.bench.deployed.operations import Outcome


class Tally:
    """Counts the operations that end between `start` and `end`, and failures at any time."""

    def __init__(self, start: float, end: float) -> None:
        self.start, self.end = start, end
        # Of the operations that end at any time, with any outcome.
        self.total, self.longest_seconds = 0, 0.0
        self._counts: Counter[Outcome] = Counter()
        self._latencies: list[float] = []

    def add(self, outcome: Outcome, sent: float, now: float) -> None:
        self.longest_seconds = max(self.longest_seconds, now - sent)
        self.total += 1
        if outcome is Outcome.FAILURE or self.start <= now < self.end:
            self._counts[outcome] += 1
            if outcome is Outcome.SUCCESS:
                self._latencies.append(now - sent)

    def mean_success_ms(self) -> float:
        return statistics.fmean(self._latencies) * 1000 if self._latencies else math.inf

    def figures(self) -> dict[str, float]:
        """The percentiles are those of the successes, and are absent if there were none."""
        seconds = self.end - self.start
        figures = {
            "per_second": self._counts[Outcome.SUCCESS] / seconds,
            "busy_per_second": self._counts[Outcome.BUSY] / seconds,
            "timeouts": self._counts[Outcome.TIMEOUT],
            "failures": self._counts[Outcome.FAILURE],
        }
        if ordered := sorted(self._latencies):
            for percent in (50, 99):
                rank = math.ceil(len(ordered) * percent / 100)
                figures[f"p{percent}_ms"] = ordered[rank - 1] * 1000
        return figures


def mean_ms(clients: int, per_second: float) -> float:
    """By Little's law, which also counts refused attempts and clients that still wait."""
    return 1000 * clients / per_second if per_second else math.inf
