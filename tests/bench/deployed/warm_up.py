"""Gives a load the time to gather a cluster's leaders on one node."""

import sys
import time
from collections.abc import Callable

from tests.bench.deployed.servers import Deployment

GATHERED_PERCENT_MIN = 99
STEP_SECONDS = 1.0


class WarmUp:
    def __init__(self, title: str, cluster: Deployment, seconds_max: float) -> None:
        self._title, self._cluster, self._seconds_max = title, cluster, seconds_max
        self._has_gathered = False

    def run(self, load: Callable[[float], object]) -> None:
        """`load` gets a number of seconds. Ends early once leaders have gathered and none moves."""
        began, percent = time.monotonic(), self._cluster.led_percent()
        while (left := began + self._seconds_max - time.monotonic()) > 0:
            load(min(left, STEP_SECONDS))
            before, percent = percent, self._cluster.led_percent()
            if before == percent >= GATHERED_PERCENT_MIN:
                break
        self._has_gathered = percent >= GATHERED_PERCENT_MIN
        seconds = time.monotonic() - began
        result = f"after {seconds:.0f} s, a node leads {percent:.0f} % of the slots"
        print(f"warm-up of {self._title}: {result}", file=sys.stderr)

    def is_undone(self) -> bool:
        """Whether the leaders have spread again, as they might between rounds."""
        return self._has_gathered and self._cluster.led_percent() < GATHERED_PERCENT_MIN
