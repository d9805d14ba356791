"""pottery: containers, a queue, a Bloom filter, HyperLogLogs, and contended ids and a lock."""

from concurrent.futures import ThreadPoolExecutor

import pottery
import redis

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, SECONDS_MAX, expect

clients = [redis.from_url(url) for url in (PRODUCER_URL, CONSUMER_URL)]
writer, reader = clients


def count_once(client: redis.Redis) -> int:
    with pottery.Redlock(key="lock", masters={client}, auto_release_time=SECONDS_MAX):
        pottery.RedisCounter(redis=client, key="counter")["count"] += 1
        return next(pottery.NextID(key="ids", masters={client}))


pottery.RedisDict({"a": [1]}, redis=writer, key="dict")
expect(dict(pottery.RedisDict(redis=reader, key="dict")), {"a": [1]})
pottery.RedisList([3, 1, 2], redis=writer, key="list").sort()
expect(list(pottery.RedisList(redis=reader, key="list")), [1, 2, 3])
odd, small = pottery.RedisSet({1, 3, 5}, redis=writer), pottery.RedisSet({1, 2, 3}, redis=writer)
expect(odd.intersection(small), {1, 3})
seen = pottery.BloomFilter(NUMBERS, num_elements=100, false_positives=0.001, redis=writer)
expect([number in seen for number in (0, 19, 20)], [True, True, False])
visitors = pottery.HyperLogLog({1, 2, 3}, redis=writer)
expect(len(visitors.union(pottery.HyperLogLog({3, 4}, redis=writer), redis=writer)), 4)

with ThreadPoolExecutor(4) as pool:
    taken = pool.submit(pottery.RedisSimpleQueue(redis=reader, key="queue").get, timeout=60)
    pottery.RedisSimpleQueue(redis=writer, key="queue").put("job")
    expect(taken.result(), "job")
    expect(sorted(pool.map(count_once, clients * 10)), list(range(1, 21)))
expect(pottery.RedisCounter(redis=reader, key="counter")["count"], 20)
