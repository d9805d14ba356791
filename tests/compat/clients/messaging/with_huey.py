"""Huey: tasks with results, and a consumer that blocks."""

from huey import RedisHuey

from common import BATCHES, PRODUCER_URL, expect_each_job_ran_once, expect_squares, square, worker

huey = RedisHuey(url=PRODUCER_URL)
square_task = huey.task()(square)

if __name__ == "__main__":
    with worker("huey.bin.huey_consumer", "with_huey.huey", "--workers=2"):
        for batch in BATCHES:
            expect_squares(square_task.map(batch).get(blocking=True), batch)
    expect_each_job_ran_once()
