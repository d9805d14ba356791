"""Measurements as data: benchmarks record them, and the report reads them."""

import json
import os
from pathlib import Path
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


def read(path: Path) -> list[Sample]:
    return [json.loads(line) for line in path.read_text().splitlines()]
