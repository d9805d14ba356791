"""Jobs a second of unmodified Celery and Sidekiq on three nodes, in database 0 beside database 16.

In database 0 their transactions cross slots, and in database 16 all keys share one slot. One
producer enqueues one job after the other for --seconds, while one worker process runs them. A
measurement ends with the last job, and fails unless each job has run exactly once. The workers are
those of tests/compat/clients/messaging.

The databases are measured in rotation, and the ratio is the median of the ratios of the single
rounds. Each round uses the next node, because only one node leads the slot of database 16.

Needs `tests/setup --full`.

  python3 -m tests.bench.jobs [--rounds 6] [--seconds 2] [celery|sidekiq ...]
"""

import argparse
import contextlib
import dataclasses
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tests.bench import samples
from tests.bench.subjects import ONE_SHARD
from tests.compat.comparison import SHARED, flush
from tests.harness import goals
from tests.harness.dependencies import MESSAGING
from tests.harness.nodes import Server, Word, cluster, running
from tests.harness.project import PICCOLO, TARGET
from tests.harness.usage import cpu_s
from tests.harness.waiting import PATIENCE, until

DATABASES = (0, 16)
RATIO_MIN = 0.5
BATCH_JOBS = 50

# A producer enqueues a job for each number of a line that it reads, and then prints "ok".
# Celery stores no results, as by default: they would add the same cost to both databases.
CELERY_PRODUCER = """
import sys
from with_celery import square_task
for line in sys.stdin:
    for number in line.split():
        square_task.apply_async([int(number)], ignore_result=True)
    print("ok", flush=True)
"""
SIDEKIQ_PRODUCER = """
require "sidekiq"
Sidekiq.redis = { url: ENV.fetch("PRODUCER_URL") }
Redis.silence_deprecations = true
Redis.sadd_returns_boolean = false
$stdout.sync = true
$stdin.each_line do |line|
  line.split.each { |number| Sidekiq::Client.push("class" => "Square", "args" => [number.to_i]) }
  puts "ok"
end
"""


@dataclasses.dataclass(frozen=True)
class Application:
    producer: Sequence[Word]
    worker: Sequence[Word]
    # The file to which each job appends a line, and the number that the line holds.
    record_file: str
    record_of: Callable[[int], int]


def applications(python: Path) -> dict[str, Application]:
    return {
        "celery": Application(
            [python, "-c", CELERY_PRODUCER],
            [python, "-m", "celery", "--app=with_celery", "worker", "--concurrency=2"],
            "runs.txt",
            lambda number: number,
        ),
        "sidekiq": Application(
            ["ruby", "-e", SIDEKIQ_PRODUCER],
            ["sidekiq", "--require", SHARED / "with_sidekiq.rb"],
            "results.txt",
            lambda number: number * number,
        ),
    }


class Producer:
    """Enqueues jobs with consecutive numbers, from 0."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process, self.count = process, 0

    def enqueue_batch(self) -> None:
        assert self.process.stdout
        print(*range(self.count, self.count + BATCH_JOBS), file=self.process.stdin, flush=True)
        if (answer := self.process.stdout.readline()) != "ok\n":
            raise RuntimeError(f"the producer has failed after {self.count} jobs: {answer!r}")
        self.count += BATCH_JOBS


class Worker(Server):
    def __init__(self, command: Sequence[Word], records: Path) -> None:
        super().__init__("worker", command, 0, records.parent)
        self.records = records

    def await_jobs(self, count: int) -> float:
        """Returns the Unix time at which the last job ran, which does not depend on the polling."""
        if not until(PATIENCE, lambda: self.is_ready() and self._job_count() >= count):
            raise TimeoutError(f"only {self._job_count()} of {count} jobs ran in {PATIENCE} s")
        return self.records.stat().st_mtime

    def _job_count(self) -> int:
        return self.records.read_bytes().count(b"\n")

    def _probe(self) -> bool:
        return self._job_count() > 0


@contextlib.contextmanager
def producing(command: Sequence[Word]) -> Iterator[Producer]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield Producer(process)
        finally:
            process.kill()


@contextlib.contextmanager
def warmed_up(application: Application, url: str) -> Iterator[tuple[Producer, Worker]]:
    """A new producer and a new worker, which have finished one batch."""
    with tempfile.TemporaryDirectory() as folder:
        inside = ["env", f"--chdir={folder}", f"PYTHONPATH={SHARED}"]
        inside += [f"PRODUCER_URL={url}", f"CONSUMER_URL={url}"]
        worker = Worker([*inside, *application.worker], Path(folder, application.record_file))
        with producing([*inside, *application.producer]) as producer:
            producer.enqueue_batch()
            with running(worker):
                worker.await_jobs(producer.count)
                yield producer, worker


def require_each_job_ran_once(application: Application, worker: Worker, count: int) -> None:
    due = Counter(map(application.record_of, range(count)))
    done = Counter(map(int, worker.records.read_text().split()))
    if done != due:
        lost, repeated = (due - done).total(), (done - due).total()
        raise RuntimeError(f"of {count} jobs, {lost} have not run and {repeated} were repeated")


def measure(
    application: Application, nodes: Sequence[Server], url: str, seconds: float
) -> dict[str, float]:
    flush(nodes[0])
    with warmed_up(application, url) as (producer, worker):
        began, before = time.time(), cpu_s(nodes)
        while (enqueue_seconds := time.time() - began) < seconds:
            producer.enqueue_batch()
        ended = worker.await_jobs(producer.count)
        cpu, count = cpu_s(nodes) - before, producer.count - BATCH_JOBS
        require_each_job_ran_once(application, worker, producer.count)
    return {
        "per_second": count / (ended - began),
        "enqueued_per_second": count / enqueue_seconds,
        "cpu_us": cpu * 1e6 / count,
    }


def compare(
    args: argparse.Namespace, name: str, application: Application, nodes: Sequence[Server]
) -> dict[str, float]:
    """Prints each figure, and returns its ratio of database 0 to database 16."""
    rounds: dict[int, list[dict[str, float]]] = {database: [] for database in DATABASES}
    for number in range(args.rounds):
        node = nodes[number % len(nodes)]
        for database in sorted(DATABASES, reverse=bool(number % 2)):
            url = f"redis://127.0.0.1:{node.port}/{database}"
            figures = measure(application, nodes, url, args.seconds)
            samples.record(name, f"database {database}", **figures)
            rounds[database].append(figures)
        rates = " beside ".join(f"{done[-1]['per_second']:.0f}" for done in rounds.values())
        print(f"{name} through {node.name}: {rates} jobs a second", flush=True)
    return samples.print_ratios(name, *rounds.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("applications", nargs="*", metavar="celery|sidekiq")
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    parser.add_argument("--rounds", type=int, default=6, help="best a multiple of the three nodes")
    parser.add_argument("--seconds", type=float, default=2, help="of enqueuing in one measurement")
    args = parser.parse_args()
    known = applications(MESSAGING.activate(args.target))
    if unknown := set(args.applications) - set(known):
        parser.error(f"no application is called {unknown.pop()}")
    with cluster(args.piccolo, 3, [*ONE_SHARD, "--move-steps-per-second=0"]) as nodes:
        for name in args.applications or known:
            ratio = compare(args, name, known[name], nodes)["per_second"]
            goals.at_least(f"{name}: jobs a second in database 0 by database 16", ratio, RATIO_MIN)


if __name__ == "__main__":
    main()
