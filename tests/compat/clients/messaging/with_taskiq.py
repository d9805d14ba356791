"""Taskiq: tasks with results, through its broker for streams."""

import asyncio

from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

from common import BATCHES, PRODUCER_URL, expect_each_job_ran_once, expect_squares, square, worker

broker = RedisStreamBroker(PRODUCER_URL).with_result_backend(RedisAsyncResultBackend(PRODUCER_URL))
square_task = broker.register_task(square, task_name="square")


async def main() -> None:
    await broker.startup()
    with worker("taskiq", "worker", "with_taskiq:broker", "--workers=2"):
        for batch in BATCHES:
            tasks = [await square_task.kiq(number) for number in batch]
            expect_squares([(await task.wait_result()).return_value for task in tasks], batch)
    await broker.shutdown()
    expect_each_job_ran_once()


if __name__ == "__main__":
    asyncio.run(main())
