"""Transactions on one hot key from few and from too many clients, beside writes of other keys.

Each transaction increments the hot key and its client's own key. A client pauses after BUSY, and
reconnects after a timeout. Percentiles cover only the successful attempts.
"""

import contextlib
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.bench.deployed import clients
from tests.bench.deployed.operations import ORDER, WORKLOADS
from tests.bench.deployed.results import OVERLOAD_CLIENTS
from tests.bench.deployed.servers import Address, Deployment, connect
from tests.bench.samples import Sample
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

TIMEOUT_SECONDS = 1
# By the number of clients. An overload shows only once attempts have been abandoned.
WARM_UP_SECONDS = dict(zip(OVERLOAD_CLIENTS, (0.25, 2 * TIMEOUT_SECONDS), strict=True))
PROBE_PAUSE_SECONDS = 0.01


def measure(cluster: Deployment, rounds: int, seconds: float) -> Iterator[Sample]:
    for number in range(rounds):
        usual, most = (_phase(cluster, count, number, seconds) for count in OVERLOAD_CLIENTS)
        most["ratio"] = most["per_second"] / usual["per_second"] if usual["per_second"] else 0
        for count, figures in zip(OVERLOAD_CLIENTS, (usual, most), strict=True):
            yield Sample(workload=f"{count} clients", server="overload", figures=figures)


def _phase(cluster: Deployment, count: int, first: int, seconds: float) -> dict[str, float]:
    addresses, has_ended = cluster.addresses_for(count, first), threading.Event()
    with ThreadPoolExecutor() as pool:
        probe = pool.submit(_longest_unrelated_wait, addresses[0], has_ended)
        try:
            figures = clients.run(
                ORDER, addresses, WARM_UP_SECONDS[count], seconds, TIMEOUT_SECONDS
            )
            # A backlog must not slow the next phase, which would raise the ratio.
            if not until(PATIENCE, lambda: _commits(addresses[0])):
                raise TimeoutError(f"the hot key is not served {PATIENCE} s after the load")
        finally:
            has_ended.set()
    return figures | {"unrelated_ms": probe.result() * 1000}


def _longest_unrelated_wait(address: Address, has_ended: threading.Event) -> float:
    """Raises if a write gets an error."""
    longest = 0.0
    with connect(address) as client:
        while not has_ended.wait(PROBE_PAUSE_SECONDS):
            began = time.monotonic()
            client.call_all(WORKLOADS["set"].commands(0))
            longest = max(longest, time.monotonic() - began)
    return longest


def _commits(address: Address) -> bool:
    with connect(address) as client, contextlib.suppress(Refused):
        return client.call_all(ORDER.commands(0))[-1] is not None
    return False
