"""Markdown tables from samples. A table has a row for each workload that has one of its figures."""

import dataclasses
import statistics
from collections.abc import Callable, Iterable, Sequence

from tests.bench.samples import Sample


class RenderError(Exception):
    """The results or the README do not allow a correct page."""


@dataclasses.dataclass(frozen=True)
class Column:
    heading: str
    # The cell for the samples of one workload, or None if they lack the figure.
    value: Callable[[Sequence[Sample]], float | None]
    decimals: int

    def cell(self, samples: Sequence[Sample], workload: str) -> str:
        value = self.value([sample for sample in samples if sample["workload"] == workload])
        return "" if value is None else f"{value:,.{self.decimals}f}"


@dataclasses.dataclass(frozen=True)
class Table:
    # Of the first column, which names the workload.
    heading: str
    columns: Sequence[Column]

    def headings(self) -> list[str]:
        return [self.heading, *(column.heading for column in self.columns)]

    def rows(self, samples: Sequence[Sample]) -> list[list[str]]:
        rows = [
            [workload, *(column.cell(samples, workload) for column in self.columns)]
            for workload in workloads(samples)
        ]
        return [row for row in rows if any(row[1:])]

    def render(self, samples: Sequence[Sample]) -> str:
        return markdown(self.headings(), self.rows(samples))


def figure(
    heading: str,
    server: str,
    name: str,
    decimals: int = 2,
    summary: Callable[[list[float]], float] = statistics.median,
) -> Column:
    """One figure of one server, summarized over the rounds."""

    def value(samples: Sequence[Sample]) -> float | None:
        rounds = _rounds(samples, server, name)
        return summary(rounds) if rounds else None

    return Column(heading, value, decimals)


def ratio(heading: str, server: str, name: str, baseline: str = "redis") -> Column:
    """The median of the per-round ratios: a disturbance affects both sides of a round."""

    def value(samples: Sequence[Sample]) -> float | None:
        ours, theirs = _rounds(samples, server, name), _rounds(samples, baseline, name)
        if not ours or not theirs or not all(theirs):
            return None
        return statistics.median(one / other for one, other in zip(ours, theirs, strict=True))

    return Column(heading, value, 2)


def workloads(samples: Iterable[Sample]) -> list[str]:
    """In the order of their first samples."""
    return list(dict.fromkeys(sample["workload"] for sample in samples))


def markdown(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """The first column is aligned left, and the others right."""
    head, *body = (f"| {' | '.join(cells)} |" for cells in (headings, *rows))
    return "\n".join([head, "|---|" + "---:|" * (len(headings) - 1), *body])


def _rounds(samples: Sequence[Sample], server: str, name: str) -> list[float]:
    own = (sample["figures"] for sample in samples if sample["server"] == server)
    return [figures[name] for figures in own if name in figures]
