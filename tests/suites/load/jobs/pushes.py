"""As pushes.js, with redis-py."""

import sys

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

key, port, password = sys.argv[1:]
options = {"password": password, "retry": Retry(NoBackoff(), 0)}
sentinel = redis.Sentinel([("127.0.0.1", int(port))], sentinel_kwargs=options)
client = sentinel.master_for("mymaster", socket_timeout=15, **options)
for line in sys.stdin:
    try:
        client.rpush(key, int(line))
        print("ok", flush=True)
    except redis.RedisError as error:
        print(type(error).__name__, flush=True)
