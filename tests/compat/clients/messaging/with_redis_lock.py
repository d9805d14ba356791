"""python-redis-lock: threads at two servers wait for one lock, and lose no increment under it."""

from concurrent.futures import ThreadPoolExecutor

import redis
from redis_lock import Lock

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect

clients = [redis.from_url(url, socket_timeout=None) for url in (PRODUCER_URL, CONSUMER_URL)]


def increment(number: int) -> int:
    client = clients[number % len(clients)]
    with Lock(client, "lock"):
        count = int(client.get("count") or 0)
        client.set("count", count + 1)
    return count


with ThreadPoolExecutor(8) as pool:
    expect(sorted(pool.map(increment, NUMBERS)), NUMBERS)
