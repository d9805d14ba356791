"""Celery for queues.py. Each worker has its own connections, whereas a pool would share one."""

import os

import celery.apps.worker
import forking

app = celery.Celery(broker=forking.URLS[0])


@app.task(name="job")
def job(number: int) -> None:
    forking.perform(number, job.delay)


def work(url: str) -> None:
    app.conf.broker_url = url
    # Workers that greet and monitor each other would use the servers' cores, also while idle.
    alone = {"without_mingle": True, "without_gossip": True}
    app.Worker(hostname=f"worker@{os.getpid()}", pool="solo", concurrency=1, **alone).start()


# Loads the transport once for all workers, without connecting.
app.connection()
forking.start_workers(work)
forking.produce(job.delay)
