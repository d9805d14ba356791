"""The snapshots of the releases' public items, and the rules that they impose."""

import gzip
import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.checks.public_api.exports import Json
from tests.checks.public_api.properties import Api, additions, describe, incompatibilities
from tests.harness.project import ROOT

# The prefixes of the paths at which new items are offered to other programs.
OFFERED = ("piccolo_client::",)


def read_snapshots() -> list[Api]:
    """Oldest first. Those up to 0.5.0 include hidden items, so no later one replaces them."""
    files = list(ROOT.glob("tests/data/public-api-*.json.gz"))
    files.sort(key=lambda it: [*map(int, re.findall(r"\d+", it.name))])
    return [json.loads(gzip.decompress(it.read_bytes())) for it in files]


def write_snapshot(file: Path, snapshot: Api) -> None:
    file.write_bytes(gzip.compress(json.dumps(snapshot, indent=1).encode(), mtime=0))


def take_snapshot(crates: Sequence[Json]) -> Api:
    return describe(crates, {}, with_hidden=False)


def violations(snapshots: Sequence[Api], crates: Sequence[Json]) -> Iterator[str]:
    for released in snapshots:
        yield from incompatibilities(released, describe(crates, released, with_hidden=True))
    latest = snapshots[-1]
    for path in additions(latest, describe(crates, latest, with_hidden=False)):
        if not path.startswith(OFFERED):
            yield f"{path} is new: make it private or #[doc(hidden)]"
