"""Runs the examples and suites of third-party applications on redis-server and on three nodes."""

import argparse
import contextlib
import dataclasses
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.compat.suites import PLUGINS, Outcomes, outcomes, passed, wrong_of
from tests.harness.checks import Checks
from tests.harness.nodes import SHOWN_LINES_MAX, Server, cluster, redis_server
from tests.harness.packages import Environment, require_programs
from tests.harness.project import PICCOLO, ROOT, TARGET
from tests.harness.waiting import PATIENCE

CLIENTS = Path(__file__).resolve().parent / "clients"
# The folder of common.py, and of the plugins for the suites.
SHARED = CLIENTS / "messaging"
INTERPRETERS = {".js": "node", ".rb": "ruby", ".php": "php", ".pl": "perl"}


@dataclasses.dataclass(frozen=True)
class Example:
    program: str
    # If it differs from that of the catalog.
    environment: Environment | None = None
    # The library refuses a server that is not Redis of at least this version.
    redis_version_min: tuple[int, ...] = ()


@dataclasses.dataclass(frozen=True)
class Suite:
    package: str
    pytest_arguments: Sequence[str]
    environment: Environment | None = None
    # Tests that assert wall-clock time. Their failures are printed, but fail no check.
    timing_tests: Sequence[str] = ()


@dataclasses.dataclass(frozen=True)
class Catalog:
    """Examples and suites by their names, and what they have in common."""

    folder: Path
    environment: Environment
    required_programs: Sequence[str]
    databases: Sequence[int]
    examples: Mapping[str, Example]
    suites: Mapping[str, Suite]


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
    catalog: Catalog
    target: Path
    redis: Server
    nodes: Sequence[Server]
    checks: Checks

    def check_example(self, name: str, example: Example) -> None:
        if not example.redis_version_min or is_redis_since(self.redis, example.redis_version_min):
            is_right = self._run_example(example, self.redis, self.redis, self.catalog.databases[0])
            self.checks.holds(f"{name} on redis-server", is_right)
        else:
            print(f"{'':6} {name} does not accept this version of redis-server")
        for database in self.catalog.databases:
            is_right = self._run_example(example, self.nodes[0], self.nodes[1], database)
            self.checks.holds(f"{name} in database {database}", is_right)

    def check_suite(self, name: str, suite: Suite) -> None:
        theirs = self._run_suite(suite, self.redis, self.catalog.databases[0])
        due = passed(theirs)
        for database in self.catalog.databases:
            wrong = wrong_of(due, self._run_suite(suite, self.nodes[0], database))
            counts = (
                f"{len(due)} of {len(theirs)} pass on redis-server, {len(due) - len(wrong)} here"
            )
            faults = [test for test in wrong if test.partition("[")[0] not in suite.timing_tests]
            self.checks.holds(f"{name} in database {database}: {counts}", due and not faults)

    def _run_example(
        self, example: Example, producer: Server, consumer: Server, database: int
    ) -> bool:
        flush(producer)
        python = (example.environment or self.catalog.environment).activate(self.target)
        program = self.catalog.folder / example.program
        variables = {
            "PRODUCER_URL": f"redis://127.0.0.1:{producer.port}/{database}",
            "CONSUMER_URL": f"redis://127.0.0.1:{consumer.port}/{database}",
            "PYTHONPATH": f"{SHARED}:{self.catalog.folder}:{ROOT}",
        }
        return succeeds([INTERPRETERS.get(program.suffix, python), program], variables)

    def _run_suite(self, suite: Suite, server: Server, database: int) -> Outcomes:
        flush(server)
        environment = suite.environment or self.catalog.environment
        python = environment.activate(self.target)
        tree = environment.source(self.target, suite.package)
        variables = {
            "APPLICATIONS_DATABASE": str(database),
            "PYTHONPATH": f"{SHARED / 'suites'}:{PLUGINS}",
            "HUEY_SLOW_TESTS": "1",
            "RUN_SLOW_TESTS_TOO": "1",
            # RQ's tests start `rqworker`.
            "PATH": f"{python.parent}:{os.environ['PATH']}",
        }
        return outcomes(python, tree, suite.pytest_arguments, server.port, variables)


def compare(description: str, catalog: Catalog) -> None:
    """Checks the examples and suites that the command line names, and exits."""
    names = [*catalog.examples, *catalog.suites]
    parser = argparse.ArgumentParser(description=description.split("\n")[0])
    parser.add_argument("names", nargs="*", default=names, help=f"of {', '.join(names)}")
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    args, checks = parser.parse_args(), Checks()
    if unknown := set(args.names) - set(names):
        parser.error(f"unknown name: {', '.join(sorted(unknown))}")
    require_programs(*catalog.required_programs)
    with redis_server() as redis, cluster(args.piccolo, 3) as nodes:
        comparison = Comparison(catalog, args.target, redis, nodes, checks)
        for name in args.names:
            if name in catalog.examples:
                comparison.check_example(name, catalog.examples[name])
            else:
                comparison.check_suite(name, catalog.suites[name])
    checks.end()
