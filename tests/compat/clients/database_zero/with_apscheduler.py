"""APScheduler: a scheduler runs the due jobs that another has stored, and keeps the later job."""

import queue

import redis
from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.background import BackgroundScheduler

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, expect, expect_squares, square

producer, consumer = (
    BackgroundScheduler(
        jobstores={"default": RedisJobStore(connection_pool=redis.ConnectionPool.from_url(url))}
    )
    for url in (PRODUCER_URL, CONSUMER_URL)
)
producer.start(paused=True)
for number in NUMBERS:
    producer.add_job(square, args=[number], misfire_grace_time=None)
producer.add_job(square, "interval", [0], id="later", days=1)

results: queue.Queue[int] = queue.Queue()
consumer.add_listener(lambda event: results.put(event.retval), EVENT_JOB_EXECUTED)
consumer.start()
expect_squares(sorted(results.get() for _ in NUMBERS), NUMBERS)
consumer.shutdown()
expect([job.id for job in producer.get_jobs()], ["later"])
