"""celery-redbeat: `celery beat` sends the task of each stored entry once, and records the run."""

from datetime import timedelta

import redis
from celery import Celery
from celery.schedules import schedule
from redbeat import RedBeatSchedulerEntry

from common import NUMBERS, PRODUCER_URL, expect, worker
from tests.harness.waiting import PATIENCE, until

app = Celery(broker=PRODUCER_URL)


def run_counts() -> set[int]:
    return {RedBeatSchedulerEntry.from_key(entry.key, app).total_run_count for entry in entries}


if __name__ == "__main__":
    overdue = {"last_run_at": app.now() - timedelta(hours=2), "app": app}
    entries = [
        RedBeatSchedulerEntry(f"entry{number}", "job", schedule(3600), **overdue).save()
        for number in NUMBERS
    ]
    client = redis.from_url(PRODUCER_URL)
    with worker("celery", "--app=with_redbeat", "beat", "--scheduler=redbeat.RedBeatScheduler"):
        assert until(PATIENCE, lambda: client.llen("celery") >= len(NUMBERS))
        assert until(PATIENCE, lambda: run_counts() == {1})
        expect(client.exists("redbeat::lock"), 1)
    expect(client.llen("celery"), len(NUMBERS))
