"""A pytest plugin with the fixtures and helpers that Dramatiq's tests of Redis need.

Dramatiq's source release has the tests, but neither their conftest.py nor their common.py. This
module replaces both. Every backend is Redis at its default address, which elsewhere.py redirects.
"""

import contextlib
import sys
from collections.abc import Iterator

import dramatiq
import pytest
import redis
from dramatiq.brokers.redis import RedisBroker
from dramatiq.brokers.stub import StubBroker
from dramatiq.rate_limits.backends import RedisBackend as RedisLimiterBackend
from dramatiq.results.backends import RedisBackend as RedisResultBackend

# Some tests need a free thread for each of several messages.
WORKER_THREADS = 32
# How long an idle worker waits before it looks for messages again. The default is 1000.
WORKER_TIMEOUT_MS = 100


def skip_in_ci(test: object) -> object:
    """Skips nothing: a test that measures time counts if it passes on redis-server."""
    return test


@contextlib.contextmanager
def worker(broker: dramatiq.Broker, **options: int) -> Iterator[dramatiq.Worker]:
    started = dramatiq.Worker(broker, **options)
    started.start()
    try:
        yield started
    finally:
        started.stop()


@pytest.fixture
def empty_client() -> Iterator[redis.Redis]:
    with redis.Redis() as client:
        client.flushall()
        yield client


@pytest.fixture
def redis_broker(empty_client: redis.Redis) -> Iterator[dramatiq.Broker]:
    yield from _as_global_broker(RedisBroker(client=empty_client))


@pytest.fixture
def stub_broker() -> Iterator[dramatiq.Broker]:
    yield from _as_global_broker(StubBroker())


@pytest.fixture
def redis_worker(redis_broker: dramatiq.Broker) -> Iterator[dramatiq.Worker]:
    with worker(redis_broker, worker_threads=WORKER_THREADS) as started:
        yield started


@pytest.fixture
def stub_worker(stub_broker: dramatiq.Broker) -> Iterator[dramatiq.Worker]:
    options = {"worker_threads": WORKER_THREADS, "worker_timeout": WORKER_TIMEOUT_MS}
    with worker(stub_broker, **options) as started:
        yield started


@pytest.fixture
def rate_limiter_backend(empty_client: redis.Redis) -> RedisLimiterBackend:
    return RedisLimiterBackend(client=empty_client)


@pytest.fixture
def result_backend(empty_client: redis.Redis) -> RedisResultBackend:
    return RedisResultBackend(client=empty_client)


@pytest.fixture
def redis_result_backend(result_backend: RedisResultBackend) -> RedisResultBackend:
    return result_backend


def _as_global_broker(broker: dramatiq.Broker) -> Iterator[dramatiq.Broker]:
    broker.emit_after("process_boot")
    dramatiq.set_broker(broker)
    with contextlib.closing(broker):
        yield broker


sys.modules["tests.common"] = sys.modules[__name__]
