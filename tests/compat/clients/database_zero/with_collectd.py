"""collectd's redis plugin: it records the values of INFO, and the result of a query."""

import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import redis

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect
from tests.harness.waiting import PATIENCE, until

POSITIVE = ("current_connections-clients", "memory", "total_connections", "total_operations")
CONFIGURATION = f"""
Hostname "host"
BaseDir "{Path.cwd()}"
TypesDB "/usr/share/collectd/types.db"
Interval 0.5
LoadPlugin csv
LoadPlugin redis
<Plugin csv>
  DataDir "{Path.cwd()}"
</Plugin>
<Plugin redis>
  <Node "node">
    Host "127.0.0.1"
    Port "{urlsplit(CONSUMER_URL).port}"
    ReportCommandStats false
    <Query "LLEN queue">
      Type "queue_length"
      Instance "jobs"
    </Query>
  </Node>
</Plugin>
"""


def last_values() -> dict[str, str]:
    """A file's name ends in a date. Its first line names the columns."""
    files = {path.name.rsplit("-", 3)[0]: path.read_text().split() for path in Path().glob("*/*/*")}
    return {name: lines[-1].split(",")[1] for name, lines in files.items() if len(lines) > 2}


redis.from_url(PRODUCER_URL).rpush("queue", *NUMBERS)
Path("collectd.conf").write_text(CONFIGURATION)
with subprocess.Popen(["collectd", "-f", "-C", "collectd.conf"]) as collectd:
    until(PATIENCE, lambda: "queue_length-jobs" in last_values())
    collectd.terminate()
values = last_values()
expect(float(values["queue_length-jobs"]), len(NUMBERS))
assert all(float(values[name]) > 0 for name in POSITIVE), values
