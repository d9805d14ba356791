"""RQ: a worker on one queue (BLMOVE) and on two (BLPOP), dependencies, and a shutdown command."""

import redis
from rq import Queue
from rq.command import send_shutdown_command

from common import (
    BATCHES,
    CONSUMER_URL,
    PRODUCER_URL,
    SECONDS_MAX,
    await_subscriber,
    expect,
    expect_each_job_ran_once,
    expect_squares,
    square,
    worker,
)

client = redis.from_url(PRODUCER_URL, socket_timeout=None)
for batch, names in zip(BATCHES, (["a"], ["b", "c"]), strict=True):
    name, queue = names[0], Queue(names[-1], connection=client)
    with worker("rq.cli", "worker", f"--url={CONSUMER_URL}", f"--name={name}", *names) as process:
        await_subscriber(f"rq:pubsub:{name}")
        first = queue.enqueue(square, batch[0])
        jobs = [first, *(queue.enqueue(square, number, depends_on=first) for number in batch[1:])]
        expect_squares([job.latest_result(SECONDS_MAX).return_value for job in jobs], batch)
        send_shutdown_command(client, name)
        expect(process.wait(), 0)
expect_each_job_ran_once()
