"""redis-py writes and reads keys of every node."""

import os

import redis

kind = redis.RedisCluster if os.environ["MODE"] == "cluster" else redis.Redis
client = kind.from_url(
    f"rediss://localhost:{os.environ['PORT']}",
    ssl_ca_certs="ca.crt",
    ssl_certfile=os.environ.get("CERT"),
    ssl_keyfile=os.environ.get("KEY"),
)
for number in range(30):
    value = os.urandom(3000 * number)
    client.set(f"key-{number}", value)
    assert client.get(f"key-{number}") == value
