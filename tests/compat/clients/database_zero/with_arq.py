"""arq: of 20 clients that enqueue one job id, one succeeds. Four workers run each job once."""

import asyncio

from arq import Worker, create_pool
from arq.connections import RedisSettings
from arq.jobs import Job

from common import (
    CONSUMER_URL,
    NUMBERS,
    PRODUCER_URL,
    expect,
    expect_each_job_ran_once,
    expect_squares,
    square,
)

SETTINGS = [RedisSettings.from_dsn(url) for url in (PRODUCER_URL, CONSUMER_URL)]


async def square_job(_: dict[str, object], number: int) -> int:
    return square(number)


async def main() -> None:
    pools = [await create_pool(settings) for settings in SETTINGS * 10]
    jobs: list[Job] = []
    for number in NUMBERS:
        attempts = (pool.enqueue_job("square_job", number, _job_id=f"j{number}") for pool in pools)
        jobs += filter(None, await asyncio.gather(*attempts))
        expect(len(jobs), number + 1)
    workers = [
        Worker([square_job], redis_settings=settings, burst=True, poll_delay=0.01)
        for settings in SETTINGS * 2
    ]
    await asyncio.gather(*(worker.main() for worker in workers))
    expect_squares([await job.result() for job in jobs], NUMBERS)
    expect_each_job_ran_once()


asyncio.run(main())
