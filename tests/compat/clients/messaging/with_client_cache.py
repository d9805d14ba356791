"""The client-side cache of redis-py: it serves repeated reads, and every write invalidates it."""

import time

import redis
from redis.cache import CacheConfig

from common import CONSUMER_URL, NUMBERS, POLL_SECONDS, PRODUCER_URL, expect

writer = redis.from_url(PRODUCER_URL)
reader = redis.from_url(CONSUMER_URL, protocol=3, cache_config=CacheConfig())
observer = redis.from_url(CONSUMER_URL)


def gets_at_server() -> int:
    return observer.info("commandstats")["cmdstat_get"]["calls"]


def await_value(key: str, value: bytes | None) -> None:
    while reader.get(key) != value:
        time.sleep(POLL_SECONDS)


keys = [f"key:{number}" for number in NUMBERS]
for value in (b"first", b"second"):
    for key in keys:
        writer.set(key, value)
        await_value(key, value)
    before = gets_at_server()
    expect([reader.get(key) for key in keys], [value] * len(keys))
    expect(gets_at_server(), before)
writer.delete(keys[0])
await_value(keys[0], None)
writer.flushall()
await_value(keys[1], None)
