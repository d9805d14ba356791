"""Unmodified job queues and messaging libraries, on redis-server and on three nodes.

An example (tests/compat/clients/messaging) checks its own result. Its producer and its consumer use
different nodes. A suite is a library's own: a test that passes on redis-server must pass here.
Everything runs in database 16, whose keys share a slot, and in database 0.

Needs `tests/setup --full`. Some tests of the suites measure time: run nothing beside them.

  python3 -m tests.compat.messaging [NAME...]
"""

import argparse
import contextlib
import dataclasses
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.compat.suites import PLUGINS, Outcomes, outcomes, passed, wrong_of
from tests.harness.checks import Checks
from tests.harness.dependencies import MESSAGING, SAQ
from tests.harness.nodes import SHOWN_LINES_MAX, Server, cluster, redis_server
from tests.harness.packages import Environment, require_programs
from tests.harness.project import PICCOLO, TARGET
from tests.harness.waiting import PATIENCE

PROGRAMS = Path(__file__).resolve().parent / "clients/messaging"
INTERPRETERS = {".js": "node", ".rb": "ruby", ".php": "php"}
DATABASES = (16, 0)


@dataclasses.dataclass(frozen=True)
class Example:
    program: str
    environment: Environment = MESSAGING
    # The library refuses a server that is not Redis of at least this version.
    redis_version_min: tuple[int, ...] = ()


@dataclasses.dataclass(frozen=True)
class Suite:
    package: str
    pytest_arguments: Sequence[str]


EXAMPLES = {
    "sidekiq": Example("with_sidekiq.rb"),
    "huey": Example("with_huey.py"),
    "python-socketio": Example("with_socketio.py"),
    "socket.io": Example("with_socket_io.js"),
    "action-cable": Example("with_action_cable.rb"),
    "flask-sse": Example("with_flask_sse.py"),
    "graphql": Example("with_graphql.js"),
    "faststream": Example("with_faststream.py"),
    "taskiq": Example("with_taskiq.py"),
    "messenger": Example("with_messenger.php"),
    "client-cache": Example("with_client_cache.py", redis_version_min=(7, 4)),
    "rq": Example("with_rq.py"),
    "celery": Example("with_celery.py"),
    "bullmq": Example("with_bullmq.js"),
    "bull": Example("with_bull.js"),
    "bee-queue": Example("with_bee_queue.js"),
    "channels": Example("with_channels.py"),
    "python-redis-lock": Example("with_redis_lock.py"),
    "saq": Example("with_saq.py", SAQ),
    "docket": Example("with_docket.py"),
    "bottleneck": Example("with_bottleneck.js"),
}
PUBSUB_TESTS = ("tests/test_pubsub.py", "tests/test_asyncio/test_pubsub.py")
# These allow a worker 0.75 s to exit, which takes it up to 1 s with any server.
RQ_RACES = ("test_check_workers", "test_reap_workers")
SUITES = {
    "huey-suite": Suite("huey", ["huey/tests/test_storage.py", "-kRedis"]),
    "pubsub-suite": Suite("redis", [*PUBSUB_TESTS, "-mnot onlycluster", "--asyncio-mode=auto"]),
    "rq-suite": Suite("rq", ["tests", f"-knot ({' or '.join(RQ_RACES)})"]),
}


def flush(server: Server) -> None:
    with contextlib.closing(server.connect()) as client:
        client.call_patiently("FLUSHALL")


def is_redis_since(server: Server, version_min: tuple[int, ...]) -> bool:
    with contextlib.closing(server.connect()) as client:
        hello = client.call("HELLO")
    assert isinstance(hello, list) and isinstance(hello[3], bytes)
    return hello[1] == b"redis" and tuple(map(int, hello[3].split(b"."))) >= version_min


def succeeds(command: Sequence[str | Path], variables: dict[str, str]) -> bool:
    """Runs a program in an empty folder, and kills its workers. Shows its output if it fails."""
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile() as log:
        process = subprocess.Popen(
            command, cwd=folder, env=os.environ | variables, stdout=log, stderr=log, process_group=0
        )
        try:
            status = f"exit status {process.wait(PATIENCE)}"
        except subprocess.TimeoutExpired:
            status = f"no result after {PATIENCE} s"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        if process.wait() != 0:
            log.seek(0)
            lines = log.read().decode(errors="replace").splitlines()
            print(*lines[-SHOWN_LINES_MAX:], status, sep="\n", file=sys.stderr)
        return process.returncode == 0


@dataclasses.dataclass(frozen=True)
class Comparison:
    target: Path
    redis: Server
    nodes: Sequence[Server]
    checks: Checks

    def check_example(self, name: str, example: Example) -> None:
        if not example.redis_version_min or is_redis_since(self.redis, example.redis_version_min):
            is_right = self._run_example(example, self.redis, self.redis, DATABASES[0])
            self.checks.holds(f"{name} on redis-server", is_right)
        else:
            print(f"{'':6} {name} does not accept this version of redis-server")
        for database in DATABASES:
            is_right = self._run_example(example, self.nodes[0], self.nodes[1], database)
            self.checks.holds(f"{name} in database {database}", is_right)

    def check_suite(self, name: str, suite: Suite) -> None:
        theirs = self._run_suite(suite, self.redis, DATABASES[0])
        due = passed(theirs)
        for database in DATABASES:
            wrong = wrong_of(due, self._run_suite(suite, self.nodes[0], database))
            counts = (
                f"{len(due)} of {len(theirs)} pass on redis-server, {len(due) - len(wrong)} here"
            )
            self.checks.holds(f"{name} in database {database}: {counts}", due and not wrong)

    def _run_example(
        self, example: Example, producer: Server, consumer: Server, database: int
    ) -> bool:
        flush(producer)
        python, program = example.environment.activate(self.target), PROGRAMS / example.program
        variables = {
            "PRODUCER_URL": f"redis://127.0.0.1:{producer.port}/{database}",
            "CONSUMER_URL": f"redis://127.0.0.1:{consumer.port}/{database}",
            "PYTHONPATH": str(PROGRAMS),
        }
        return succeeds([INTERPRETERS.get(program.suffix, python), program], variables)

    def _run_suite(self, suite: Suite, server: Server, database: int) -> Outcomes:
        flush(server)
        python, tree = MESSAGING.activate(self.target), MESSAGING.source(self.target, suite.package)
        variables = {
            "APPLICATIONS_DATABASE": str(database),
            "PYTHONPATH": f"{PROGRAMS / 'suites'}:{PLUGINS}",
            "HUEY_SLOW_TESTS": "1",
            "RUN_SLOW_TESTS_TOO": "1",
            # RQ's tests start `rqworker`.
            "PATH": f"{python.parent}:{os.environ['PATH']}",
        }
        return outcomes(python, tree, suite.pytest_arguments, server.port, variables)


def main() -> None:
    names = [*EXAMPLES, *SUITES]
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("names", nargs="*", default=names, help=f"of {', '.join(names)}")
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    args, checks = parser.parse_args(), Checks()
    if unknown := set(args.names) - set(names):
        parser.error(f"unknown name: {', '.join(sorted(unknown))}")
    require_programs("sidekiq", *INTERPRETERS.values())
    with redis_server() as redis, cluster(args.piccolo, 3) as nodes:
        comparison = Comparison(args.target, redis, nodes, checks)
        for name in args.names:
            if name in EXAMPLES:
                comparison.check_example(name, EXAMPLES[name])
            else:
                comparison.check_suite(name, SUITES[name])
    checks.end()


if __name__ == "__main__":
    main()
