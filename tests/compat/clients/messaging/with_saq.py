"""SAQ: jobs with results."""

import asyncio

from saq import Queue

from common import (
    BATCHES,
    POLL_SECONDS,
    PRODUCER_URL,
    expect_each_job_ran_once,
    expect_squares,
    square,
    worker,
)


async def square_job(_: object, *, number: int) -> int:
    return square(number)


queue = Queue.from_url(PRODUCER_URL)
settings = {"queue": queue, "functions": [square_job], "concurrency": 2}


async def main() -> None:
    with worker("saq", "with_saq.settings"):
        # The sweep at the worker's start aborts a job that the worker is just taking.
        while not await queue.redis.exists(queue.namespace("sweep")):
            await asyncio.sleep(POLL_SECONDS)
        for batch in BATCHES:
            expect_squares(await queue.map("square_job", [{"number": n} for n in batch]), batch)
    await queue.disconnect()
    expect_each_job_ran_once()


if __name__ == "__main__":
    asyncio.run(main())
