"""Celery: tasks with results, a chord, and a broadcast to the workers."""

from celery import Celery, chord

from common import (
    BATCHES,
    PRODUCER_URL,
    SECONDS_MAX,
    expect,
    expect_each_job_ran_once,
    expect_squares,
    square,
    worker,
)

app = Celery(broker=PRODUCER_URL, backend=PRODUCER_URL)
square_task = app.task(square, name="square")


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


if __name__ == "__main__":
    first, second = BATCHES
    with worker("celery", "--app=with_celery", "worker", "--concurrency=2", "--hostname=only@here"):
        results = [square_task.delay(number) for number in first]
        expect_squares([result.get() for result in results], first)
        expect(chord(map(square_task.s, second))(total.s()).get(), sum(n * n for n in second))
        expect(app.control.ping(["only@here"], SECONDS_MAX), [{"only@here": {"ok": "pong"}}])
    expect_each_job_ran_once()
