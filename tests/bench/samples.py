"""Measurements as data: benchmarks record them, and the report reads them."""

import json
import os
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import TypedDict

# Names the file that samples are appended to, one JSON object per line.
VARIABLE = "PICCOLO_SAMPLES"


class Sample(TypedDict):
    """One round of one server. The nth samples of two servers belong to the same round."""

    workload: str
    server: str
    figures: dict[str, float]


def record(workload: str, server: str, **figures: float) -> None:
    """Does nothing unless VARIABLE is set."""
    if path := os.environ.get(VARIABLE):
        with open(path, "a") as file:
            print(json.dumps(Sample(workload=workload, server=server, figures=figures)), file=file)


class Rounds:
    """Collects and records one figure, for each workload, server and round."""

    def __init__(self, figure: str) -> None:
        self._figure = figure
        self._values: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    def add(self, workload: str, server: str, value: float) -> None:
        record(workload, server, **{self._figure: value})
        self._values[workload][server].append(value)

    def median(self, workload: str, server: str) -> float:
        return median(self._values[workload][server])

    def ratio(self, workload: str, server: str, baseline: str) -> float:
        """The median of the per-round ratios."""
        ours, theirs = (self._values[workload][name] for name in (server, baseline))
        return median(one / other for one, other in zip(ours, theirs, strict=True))

    def describe(self, workload: str) -> str:
        medians = (f"{name} {self.median(workload, name):.2f}" for name in self._values[workload])
        return f"{workload} ({self._figure}: {', '.join(medians)})"


def read(path: Path) -> list[Sample]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def print_ratios(
    title: str, first: Sequence[Mapping[str, float]], second: Sequence[Mapping[str, float]]
) -> dict[str, float]:
    """Prints each figure of two subjects, and returns the median of its ratios in the rounds."""
    medians = {}
    for figure in first[0]:
        ours, theirs = ([one[figure] for one in rounds] for rounds in (first, second))
        ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
        medians[figure] = median(ratios)
        spread = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{title}: {figure} {median(ours):.1f} beside {median(theirs):.1f}, ratio {spread}")
    return medians
