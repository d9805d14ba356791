"""Counts the jobs that Sidekiq, Celery and BullMQ lose or repeat when their node is killed.

Each application knows three Sentinel addresses and uses database 16. After a quarter of the jobs a
node joins, after half a node leaves, and after three quarters the node that the application uses
is killed. Jobs are enqueued all the time, so slow changes add jobs. The same runs on redis-server
with Sentinel, where replicas join and leave and the master is killed; its losses fail nothing.

A job that was popped when the node died may be lost, so each connection that waits in BRPOP may
lose one. Duplicates are only counted: the applications repeat commands and jobs after an error.

The programs in tests/suites/load/jobs take their Sentinels from SENTINEL_PORTS. A producer enqueues
each number that it reads, and prints "ok" or the error. A worker prints "done NUMBER" for each job.

Needs `tests/setup --full`.

  python3 -m tests.suites.load.sentinel_jobs [--jobs 20000] [--only piccolo|redis] [APPLICATION ...]
"""

import argparse
import contextlib
import dataclasses
import itertools
import os
import re
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.dependencies import MESSAGING
from tests.harness.nodes import Server, Word, running
from tests.harness.packages import require_programs
from tests.harness.project import PICCOLO, REDIS_SERVER, TARGET
from tests.harness.waiting import PATIENCE, until
from tests.suites.load.sentinel_deployments import DATABASE, PiccoloNodes, RedisWithSentinels

PROGRAMS = Path(__file__).resolve().parent / "jobs"
SIDEKIQ_THREADS = 4
# For a worker to finish the jobs that it has fetched already.
FINISH_SECONDS = 10
SHOWN_ERRORS_MAX = 3

Deployment = PiccoloNodes | RedisWithSentinels


@dataclasses.dataclass(frozen=True)
class Application:
    producer: Sequence[Word]
    worker: Sequence[Word]
    # The keys that exist while a job is waiting or reserved.
    keys: Sequence[str]
    # Its connections that wait in BRPOP.
    lost_max: int


def applications(python: Path) -> dict[str, Application]:
    sidekiq = PROGRAMS / "with_sidekiq.rb"
    celery: list[Word] = [python, PROGRAMS / "with_celery.py"]
    bullmq: list[Word] = ["node", PROGRAMS / "with_bullmq.js"]
    return {
        "sidekiq": Application(
            ["ruby", sidekiq],
            ["sidekiq", "--require", sidekiq, f"--concurrency={SIDEKIQ_THREADS}"],
            ["queue:default"],
            SIDEKIQ_THREADS,
        ),
        "celery": Application([*celery, "producer"], [*celery, "worker"], ["celery", "unacked"], 1),
        "bullmq": Application(
            [*bullmq, "producer"], [*bullmq, "worker"], ["bull:jobs:wait", "bull:jobs:active"], 0
        ),
    }


class Worker(Server):
    restart_count = 0

    def restart_if_exited(self) -> None:
        """As a supervisor would: Celery's worker can crash when its master is gone."""
        if self.process.poll() is not None:
            self.restart_count += 1
            self.start()

    def executions(self) -> Counter[int]:
        """How often each job has run."""
        return Counter(map(int, re.findall(rb"done (\d+)\n", self.log.read_bytes())))

    def _probe(self) -> bool:
        return bool(self.executions())


class Producer(threading.Thread):
    """Enqueues one job after the other, at most `rate` a second."""

    def __init__(self, process: subprocess.Popen[str], rate: float) -> None:
        super().__init__(daemon=True)
        self.process, self.rate, self.stopped = process, rate, threading.Event()
        self.acknowledged: set[int] = set()
        self.errors: Counter[str] = Counter()
        self.longest_gap_seconds = 0.0

    def run(self) -> None:
        assert self.process.stdout
        last = None
        for number in itertools.count():
            began = time.monotonic()
            print(number, file=self.process.stdin, flush=True)
            answer, now = self.process.stdout.readline(), time.monotonic()
            if answer == "ok\n":
                self.acknowledged.add(number)
                self.longest_gap_seconds = max(self.longest_gap_seconds, now - (last or now))
                last = now
            else:
                self.errors[answer.strip()] += 1
            if not answer or self.stopped.wait(began + 1 / self.rate - now):
                return

    def await_acknowledged(self, count: int) -> None:
        while (before := len(self.acknowledged)) < count:
            until(PATIENCE, lambda: len(self.acknowledged) > before or not self.is_alive())
            if len(self.acknowledged) == before:
                raise RuntimeError(f"no job is enqueued after {before} jobs: {self.errors}")


@contextlib.contextmanager
def producing(command: Sequence[Word], rate: float) -> Iterator[Producer]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        producer = Producer(process, rate)
        producer.start()
        try:
            yield producer
            producer.stopped.set()
            producer.join(PATIENCE)
        finally:
            process.kill()


def run_jobs(
    args: argparse.Namespace, application: Application, deployment: Deployment, folder: Path
) -> tuple[Producer, Counter[int]]:
    """The stopped producer, and how often each job has run."""
    os.environ["SENTINEL_PORTS"] = " ".join(str(server.port) for server in deployment.sentinels)
    with contextlib.ExitStack() as stack:
        with producing(application.producer, args.rate) as producer:
            worker = stack.enter_context(running(Worker("worker", application.worker, 0, folder)))
            quarter = args.jobs // 4
            for number, change in enumerate((deployment.join, deployment.leave, deployment.kill)):
                producer.await_acknowledged((number + 1) * quarter)
                print(f"{change.__name__} after {len(producer.acknowledged)} jobs", flush=True)
                change()
            producer.await_acknowledged(max(args.jobs, len(producer.acknowledged) + quarter))
        await_empty_queue(application, deployment.survivor(), worker)
        until(FINISH_SECONDS, lambda: producer.acknowledged <= worker.executions().keys())
        print(f"the worker has exited {worker.restart_count} times", flush=True)
        return producer, worker.executions()


def await_empty_queue(application: Application, server: Server, worker: Worker) -> None:
    with contextlib.closing(server.connect()) as client:
        client.call("SELECT", DATABASE)

        def is_empty() -> bool:
            worker.restart_if_exited()
            return client.call_patiently("EXISTS", *application.keys) == b"0"

        before = worker.executions().total()
        while not until(PATIENCE, is_empty):
            if (now := worker.executions().total()) == before:
                raise TimeoutError(f"jobs are left, but the worker has run none for {PATIENCE} s")
            before = now


def report(title: str, producer: Producer, executions: Counter[int]) -> int:
    """Returns the number of lost jobs."""
    lost = len(producer.acknowledged - executions.keys())
    print(
        f"{title}: {len(producer.acknowledged)} jobs acknowledged, {lost} lost,"
        f" {executions.total() - len(executions)} duplicates; {producer.errors.total()} errors"
        f" and at most {producer.longest_gap_seconds:.1f} s between two enqueued jobs",
        flush=True,
    )
    for error, count in producer.errors.most_common(SHOWN_ERRORS_MAX):
        print(f"  {count} times {error}")
    return lost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("applications", nargs="*", metavar="sidekiq|celery|bullmq")
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    parser.add_argument("--jobs", type=int, default=20_000, help="at least, for each application")
    parser.add_argument("--rate", type=float, default=500, help="jobs a second, at most")
    parser.add_argument("--only", choices=["piccolo", "redis"])
    args, checks = parser.parse_args(), Checks()
    known = applications(MESSAGING.activate(args.target))
    if unknown := set(args.applications) - set(known):
        parser.error(f"no application is called {unknown.pop()}")
    require_programs(REDIS_SERVER, "node", "ruby", "sidekiq")
    servers = [args.only] if args.only else ["piccolo", "redis"]
    for name, server in itertools.product(args.applications or known, servers):
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            is_ours = server == "piccolo"
            deployment = PiccoloNodes(stack, args.piccolo) if is_ours else RedisWithSentinels(stack)
            lost = report(
                f"{name} on {server}", *run_jobs(args, known[name], deployment, Path(folder))
            )
        if is_ours:
            checks.at_most(f"{name}: acknowledged jobs lost", lost, known[name].lost_max)
    checks.end()


if __name__ == "__main__":
    main()
