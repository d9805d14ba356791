"""Jobs a second of unmodified job queues in database 0, beside a baseline such as database 16.

Each job enqueues the next, so the workers are also the producers, and the queue stays short.

A program in workers/ gets the number of chains and one URL for each worker, and enqueues each
number that it reads. A job continues its chain while the file `running` exists, and then appends
a line to the file `runs`.
"""

import contextlib
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.bench.deployed import runs
from tests.bench.deployed.cells import with_size
from tests.bench.deployed.runs import CHAINS, WORKERS
from tests.bench.deployed.servers import PASSWORD, Deployment
from tests.bench.deployed.warm_up import WarmUp
from tests.bench.samples import Sample
from tests.harness.dependencies import JOB_QUEUES
from tests.harness.nodes import Server, Word, supervised
from tests.harness.packages import require_programs
from tests.harness.waiting import PATIENCE, until

# Each library's title, program and first arguments.
LIBRARIES = {
    "sidekiq": ("Sidekiq", "with_sidekiq.rb"),
    "celery": ("Celery", "with_celery.py"),
    "rq": ("RQ", "with_rq.py"),
    "bullmq": ("BullMQ", "with_bullmq.js", "bull"),
    "bullmq-prefix": ("BullMQ, own prefix", "with_bullmq.js", "shop"),
}
# Ends the forked workers together with their parent.
CONTAINED = ("unshare", "--pid", "--fork", "--kill-child")


class Subject(NamedTuple):
    """Each subject of a comparison has its own cluster, so that no other load moves its leaders."""

    name: str
    cluster: Deployment
    database: int
    warm_up_seconds: float


def command(library: str, target: Path) -> list[Word]:
    """Exits if the libraries are not installed."""
    _, file, *arguments = LIBRARIES[library]
    program = Path(__file__).with_name("workers") / file
    interpreters = {".py": str(JOB_QUEUES.activate(target)), ".rb": "ruby", ".js": "node"}
    require_programs("unshare", *(("ruby", "sidekiq") if library == "sidekiq" else ("node",)))
    return [interpreters[program.suffix], program, *arguments]


def measure(
    library: str, program: Sequence[Word], subjects: Sequence[Subject], rounds: int, seconds: float
) -> Iterator[Sample]:
    title = with_size(LIBRARIES[library][0], len(subjects[0].cluster.nodes))
    with contextlib.ExitStack() as stack:
        pools = []
        for subject in subjects:
            name = f"{title} ({subject.name})"
            workers = stack.enter_context(started(name, program, subject.cluster, subject.database))
            pools.append((subject, workers, WarmUp(name, subject.cluster, subject.warm_up_seconds)))
        for _, workers, _ in pools:
            workers.await_all()
        for number in range(rounds):
            for subject, workers, warm_up in reversed(pools) if number % 2 else pools:
                with workers.busy():
                    if number == 0 or warm_up.is_undone():
                        warm_up.run(time.sleep)
                    figures = {"per_second": workers.jobs_per_second(seconds)}
                    figures["led_percent"] = subject.cluster.led_percent()
                yield Sample(workload=title, server=subject.name, figures=figures)
        for _, workers, _ in pools:
            workers.require_each_job_ran_once()


class Workers(Server):
    def __init__(self, name: str, command: Sequence[Word], folder: Path) -> None:
        super().__init__(name, command, 0, folder)
        self._first_jobs: list[int] = []
        self._runs: list[runs.Run] = []
        self._read_bytes = 0

    def start(self) -> None:
        (self.folder / "runs").touch()
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                self.command, 0, cwd=self.folder, stdin=subprocess.PIPE, stdout=log, stderr=log
            )

    def await_all(self) -> None:
        with self.busy():
            self._await("a worker is idle", lambda: len({r.worker for r in self._runs}) >= WORKERS)

    def count_runs(self) -> int:
        """Reads the new runs, and returns how many there are in all."""
        text = (self.folder / "runs").read_text()
        self._runs += runs.parse(text[self._read_bytes :])
        self._read_bytes = text.rfind("\n") + 1
        return len(self._runs)

    def jobs_per_second(self, seconds: float) -> float:
        began, before = time.monotonic(), self.count_runs()
        time.sleep(seconds)
        elapsed = time.monotonic() - began
        return (self.count_runs() - before) / elapsed

    def require_each_job_ran_once(self) -> None:
        self._await("jobs are lost", lambda: not runs.missing(self._first_jobs, self._runs))
        if surplus := runs.surplus(self._first_jobs, self._runs):
            raise RuntimeError(f"{self.name}: {len(surplus)} jobs have run more than once")

    @contextlib.contextmanager
    def busy(self) -> Iterator[None]:
        """All chains run during the block, and have ended after it."""
        assert self.process.stdin
        earlier, first = len(self._runs), 1 + max((run.number for run in self._runs), default=0)
        jobs = set(range(first, first + CHAINS))
        self._first_jobs += jobs
        (self.folder / "running").touch()
        self.process.stdin.write(b"".join(b"%d\n" % number for number in jobs))
        self._await("jobs are lost", lambda: jobs <= {run.number for run in self._runs[earlier:]})
        yield
        (self.folder / "running").unlink()
        self.require_each_job_ran_once()

    def _await(self, failure: str, condition: Callable[[], bool]) -> None:
        if not until(PATIENCE, lambda: self.is_ready() and condition()):
            raise TimeoutError(f"{self.name}: {failure} after {PATIENCE} s")

    def _probe(self) -> bool:
        return self.count_runs() > 0


@contextlib.contextmanager
def started(
    name: str, program: Sequence[Word], cluster: Deployment, database: int
) -> Iterator[Workers]:
    addresses = cluster.addresses_for(WORKERS)
    urls = [f"redis://:{PASSWORD}@{ip}:{port}/{database}" for ip, port in addresses]
    with tempfile.TemporaryDirectory() as folder:
        words = [*CONTAINED, *program, str(CHAINS), *urls]
        workers = Workers(name, words, Path(folder))
        workers.start()
        with supervised(workers):
            yield workers
