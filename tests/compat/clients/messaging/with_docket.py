"""Docket: tasks with results."""

import asyncio

from docket import Docket, Worker

from common import (
    BATCHES,
    CONSUMER_URL,
    PRODUCER_URL,
    expect_each_job_ran_once,
    expect_squares,
    square,
)


async def square_task(number: int) -> int:
    return square(number)


async def main() -> None:
    async with Docket(url=PRODUCER_URL) as producer, Docket(url=CONSUMER_URL) as consumer:
        consumer.register(square_task)
        async with Worker(consumer) as worker:
            working = asyncio.create_task(worker.run_forever())
            for batch in BATCHES:
                runs = [await producer.add(square_task)(number) for number in batch]
                expect_squares([await run.get_result() for run in runs], batch)
            working.cancel()
            await asyncio.wait([working])
    expect_each_job_ran_once()


asyncio.run(main())
