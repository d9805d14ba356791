"""RQ for queues.py. The default worker forks for each job, which would hide the server's share."""

import forking
import redis
from rq import Queue, SimpleWorker

queue = Queue(connection=redis.from_url(forking.URLS[0]))


def enqueue(number: int) -> None:
    queue.enqueue("__main__.job", number)


def job(number: int) -> None:
    forking.perform(number, enqueue)


def work(url: str) -> None:
    global queue
    queue = Queue(connection=redis.from_url(url))
    SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")


forking.start_workers(work)
forking.produce(enqueue)
