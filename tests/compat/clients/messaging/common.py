"""What the Python examples share. Each gets an empty folder, and two URLs in its environment."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import redis

PRODUCER_URL = os.environ["PRODUCER_URL"]
CONSUMER_URL = os.environ["CONSUMER_URL"]
NUMBERS = list(range(20))
# The first batch may precede the worker's start. The second finds the worker waiting.
BATCHES = (NUMBERS[:10], NUMBERS[10:])
# The runner ends an example that hangs; this is for calls that require a timeout.
SECONDS_MAX = 600
RUNS = Path("runs.txt")
POLL_SECONDS = 0.02


def square(number: int) -> int:
    """The job. It records its run in a file, which is independent of the server."""
    with RUNS.open("a") as runs:
        runs.write(f"{number}\n")
    return number * number


def expect(got: object, wanted: object) -> None:
    assert got == wanted, f"{got} instead of {wanted}"


def expect_squares(results: list[int], batch: list[int]) -> None:
    expect(results, [number * number for number in batch])


def expect_each_job_ran_once() -> None:
    expect(sorted(map(int, RUNS.read_text().split())), NUMBERS)


@contextlib.contextmanager
def worker(module: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs `python -m MODULE`, for which both URLs name the consumer's server."""
    environment = {**os.environ, "PRODUCER_URL": CONSUMER_URL}
    with subprocess.Popen([sys.executable, "-m", module, *arguments], env=environment) as process:
        try:
            yield process
        finally:
            # Taskiq does not stop on SIGTERM while it waits. The runner kills child processes.
            process.kill()


def await_subscriber(channel: str) -> None:
    """For libraries that do not report when they have subscribed."""
    with redis.from_url(PRODUCER_URL) as client:
        while not client.pubsub_numsub(channel)[0][1]:
            time.sleep(POLL_SECONDS)
