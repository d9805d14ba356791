"""Dramatiq: jobs with results, and a window limiter that 16 threads compete for."""

import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import dramatiq
from dramatiq import rate_limits, results
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits.backends import RedisBackend as RedisLimiterBackend
from dramatiq.results.backends import RedisBackend as RedisResultBackend

from common import (
    BATCHES,
    CONSUMER_URL,
    PRODUCER_URL,
    SECONDS_MAX,
    expect,
    expect_each_job_ran_once,
    expect_squares,
    square,
    worker,
)

THREADS = 16
LIMIT = 5
# Each second of the window is a key.
WINDOW_SECONDS = 120

broker = RedisBroker(url=PRODUCER_URL)
broker.add_middleware(results.Results(backend=RedisResultBackend(url=PRODUCER_URL)))
dramatiq.set_broker(broker)
square_actor = dramatiq.actor(square, store_results=True)


def is_admitted(limiter: rate_limits.RateLimiter) -> bool:
    with limiter.acquire(raise_on_failure=False) as is_acquired:
        return is_acquired


def check_window_limiter(key: str) -> None:
    backends = [RedisLimiterBackend(url=url) for url in (PRODUCER_URL, CONSUMER_URL)]
    limiters = [
        rate_limits.WindowRateLimiter(backend, key, limit=LIMIT, window=WINDOW_SECONDS)
        for backend in backends
    ]
    # The limiter does not watch the key of the next second, so on any server it can admit too many
    # calls when a second ends. Its clock therefore stands still.
    clock = mock.Mock(time=mock.Mock(return_value=time.time()))
    with mock.patch("dramatiq.rate_limits.window.time", clock), ThreadPoolExecutor(THREADS) as pool:
        expect(sum(pool.map(is_admitted, limiters * THREADS)), LIMIT)


if __name__ == "__main__":
    with worker("dramatiq", "with_dramatiq", "--processes=1", "--threads=4"):
        for batch in BATCHES:
            jobs = dramatiq.group(square_actor.message(number) for number in batch).run()
            expect_squares(list(jobs.get_results(block=True, timeout=SECONDS_MAX * 1000)), batch)
    expect_each_job_ran_once()
    for number in range(10):
        check_window_limiter(f"window{number}")
