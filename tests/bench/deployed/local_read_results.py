"""The tables and floors of local reads. No I/O."""

import math
from collections.abc import Iterator, Sequence

from tests.bench.deployed.mixes import GET, MGET, Mix
from tests.bench.report.tables import Table, figure, ratio
from tests.bench.samples import Sample

ON, OFF, PRIMARY = "on", "off", "Valkey"
IN_ZONES = {3: "3 nodes in zones", 6: "6 nodes in zones"}
PAUSED, KILLED = "paused", "killed"

_ROUND_TRIPS = figure("round trips, on", ON, "round_trips")
_GET_RATIO = ratio("GET, on / Valkey", ON, "get_ms", PRIMARY)
_SET_RATIO = ratio("SET, on / off", ON, "set_ms", OFF)
_BYTES_RATIO = ratio("bytes, on / off", ON, "bytes", OFF)
_LONGEST = figure("longest write, s", ON, "longest_seconds", summary=max)
_LIMITS = [
    (Mix(GET).title, _ROUND_TRIPS, 1.15),
    (Mix(MGET).title, _ROUND_TRIPS, 1.6),
    (IN_ZONES[3], _GET_RATIO, 0.6),
    (IN_ZONES[3], _BYTES_RATIO, 0.35),
    (IN_ZONES[6], _BYTES_RATIO, 0.35),
    (Mix(GET).title, _SET_RATIO, 1.1),
    (IN_ZONES[3], _SET_RATIO, 1.1),
    (PAUSED, _LONGEST, 2),
    (KILLED, _LONGEST, 2),
]

TABLES = [
    Table(
        "load",
        [
            _ROUND_TRIPS,
            figure("off", OFF, "round_trips"),
            figure("local reads, %, on", ON, "local_percent", 1),
            figure("off", OFF, "local_percent", 1),
            _SET_RATIO,
        ],
    ),
    Table("GET, ms", [*(figure(name, name, "get_ms") for name in (ON, OFF, PRIMARY)), _GET_RATIO]),
    Table(
        "bytes between zones per operation",
        [
            *(figure(name, name, "bytes", 0) for name in (ON, OFF)),
            _BYTES_RATIO,
            *(figure(f"metric, {name}", name, "reported_bytes", 0) for name in (ON, OFF)),
        ],
    ),
    Table("follower", [_LONGEST, figure("its local reads before, %", ON, "victim_percent", 1)]),
]


def floors(samples: Sequence[Sample]) -> Iterator[tuple[str, bool]]:
    for workload, column, most in _LIMITS:
        if own := [sample for sample in samples if sample["workload"] == workload]:
            # A baseline without successes gives no ratio, or 0.
            value = column.value(own) or math.inf
            yield f"{workload} ({column.heading}): {value:.3f}, at most {most}", value <= most
