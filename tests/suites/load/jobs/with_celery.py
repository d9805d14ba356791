"""Celery's worker and producer for load/sentinel_jobs.py, which describes input and output."""

import os
import sys

from celery import Celery
from redis.backoff import NoBackoff
from redis.retry import Retry

PORTS = os.environ["SENTINEL_PORTS"].split()

app = Celery(broker=";".join(f"sentinel://127.0.0.1:{port}/16" for port in PORTS))
app.conf.broker_transport_options = {
    "master_name": "mymaster",
    # By default redis-py retries a dead Sentinel for seconds, for each new connection.
    "sentinel_kwargs": {"socket_timeout": 2, "retry": Retry(NoBackoff(), 0)},
    # By default a job that was reserved when the connection broke is requeued only after an hour.
    "visibility_timeout": 5,
}


@app.task(name="job")
def job(number: int) -> None:
    os.write(1, b"done %d\n" % number)


if sys.argv[1] == "worker":
    app.worker_main(["--quiet", "worker", "--concurrency=2"])
else:
    for line in sys.stdin:
        try:
            job.delay(int(line))
            print("ok", flush=True)
        except Exception as error:
            print(repr(error), flush=True)
