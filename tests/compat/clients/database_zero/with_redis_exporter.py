"""redis_exporter: a scrape has no error, and reports the keys and the length of a list."""

from pathlib import Path

import redis
import requests

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect
from tests.harness.nodes import Server, running
from tests.harness.ports import reserved_ports

WANTED = {
    "redis_up": "1",
    'redis_exporter_last_scrape_error{err=""}': "0",
    'redis_db_keys{db="db0"}': "21",
    'redis_db_keys_expiring{db="db0"}': "20",
    'redis_key_size{db="db0",key="queue"}': "20",
}

client = redis.from_url(PRODUCER_URL)
client.rpush("queue", *NUMBERS)
for number in NUMBERS:
    client.set(f"key{number}", number, ex=600)
with reserved_ports(1) as [port]:
    command = ["prometheus-redis-exporter", f"-redis.addr={CONSUMER_URL}", "-check-keys=queue*"]
    command.append(f"-web.listen-address=127.0.0.1:{port}")
    with running(Server("exporter", command, port, Path())):
        lines = requests.get(f"http://127.0.0.1:{port}/metrics").text.splitlines()
metrics = dict(line.rsplit(" ", 1) for line in lines)
expect({name: metrics.get(name) for name in WANTED}, WANTED)
assert float(metrics["redis_memory_used_bytes"]) > 0
