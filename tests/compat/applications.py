"""Unmodified applications that need scripts, databases or collections, against three nodes.

suites    their own test suites, on redis-server and here: what passes there must pass here.
examples  the programs of tests/compat/clients/applications, which check their results
changes   the examples in a loop, and 50 threads that count under a lock, while a node joins, one
          leaves and one is killed; then each suite in a loop through the same changes. A test that
          hits the kill may see UNKNOWN, or a key expire in the failover: it is printed and rerun

Needs `tests/setup --full`. Some tests of these suites measure time: run nothing beside them.

  python3 -m tests.compat.applications [suites] [examples] [changes]
"""

import argparse
import contextlib
import functools
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.compat.suites import outcomes, passed, wrong_of
from tests.harness.checks import Checks
from tests.harness.dependencies import APPLICATIONS
from tests.harness.nodes import cluster, joining, redis_server, settle
from tests.harness.packages import require_programs
from tests.harness.project import PICCOLO, TARGET
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

PROGRAMS = Path(__file__).resolve().parent / "clients/applications"
# Each package, and the pytest arguments that select its tests.
SUITES = {
    "redis": ["tests/test_lock.py"],
    "limits": ["--noconftest", "-mredis", "tests/test_strategy.py", "tests/test_storage.py"],
    "django_redis": ["tests/test_backend.py", "-ksqlite]"],
    "aiocache": ["tests/acceptance", "-mredis"],
    "dogpile_cache": ["tests/cache/test_redis_backend.py"],
}
# The number of tests per suite that a failover may disturb.
DISTURBED_MAX = 2


@functools.cache
def passing_on_redis(python, tree, package):
    with redis_server() as redis:
        return passed(outcomes(python, tree, SUITES[package], redis.port))


def suites(args, python, nodes, checks):
    for package, arguments in SUITES.items():
        tree = APPLICATIONS.source(args.target, package)
        nodes[0].connect().call("FLUSHALL")
        with ThreadPoolExecutor() as pool:
            theirs = pool.submit(passing_on_redis, python, tree, package)
            ours = outcomes(python, tree, arguments, nodes[0].port)
        due = theirs.result()
        wrong = wrong_of(due, ours)
        told = f"{len(due)} of {len(ours)} pass on redis-server, {len(due) - len(wrong)} here"
        checks.holds(f"{package}: {told}", due and not wrong)


def run_examples(python, port):
    """Runs the example programs. Maps each to whether it succeeded."""
    programs = {"with_fastapi.py": python, "with_node.js": "node", "with_flexible.js": "node"}
    programs |= {"with_laravel.php": "php", "with_symfony.php": "php"}
    return {
        name: subprocess.run([runs, PROGRAMS / name, str(port)], timeout=PATIENCE).returncode == 0
        for name, runs in programs.items()
    }


def examples(_, python, nodes, checks):
    with redis_server() as redis:
        for server, at in (("redis-server", redis.port), ("piccolo", nodes[0].port)):
            for name, is_right in run_examples(python, at).items():
                checks.holds(f"{name} on {server}", is_right)


def leave(args, node):
    command = [args.piccolo, "leave", f"--admin=127.0.0.1:{node.ports['admin']}"]
    subprocess.run(command, check=True, stdout=subprocess.PIPE)


def is_flushed(node):
    """Tries FLUSHALL, which fails if a node is killed meanwhile."""
    with contextlib.suppress(Refused):
        return node.connect().call("FLUSHALL")


def suite_through_changes(args, python, package, nodes, checks):
    first, leaver, victim = nodes
    tree, killed = APPLICATIONS.source(args.target, package), threading.Event()
    due = passing_on_redis(python, tree, package)

    def run(tests, *more):
        assert until(PATIENCE, lambda: is_flushed(first))
        ours = outcomes(python, tree, [*SUITES[package], *more], first.port)
        return wrong_of(tests, ours)

    def change(newcomer):
        settle([*nodes, newcomer])
        leave(args, leaver)
        settle([first, victim, newcomer])
        killed.set()
        victim.kill()

    with joining(first) as newcomer, ThreadPoolExecutor() as pool:
        changing, runs, wrong, disturbed = pool.submit(change, newcomer), 0, [], []
        while not (runs and changing.done()):
            failed, runs = run(due), runs + 1
            (disturbed if killed.is_set() else wrong).extend(failed)
        changing.result()
        wrong += run(disturbed, "--last-failed") if disturbed else []
    told = f"{runs} runs through the changes, {len(wrong)} tests fail, {len(disturbed)} repeated"
    checks.holds(f"{package}: {told}", due and not wrong and len(disturbed) <= DISTURBED_MAX)


def changes(args, python, nodes, checks):
    examples_through_changes(args, python, nodes, checks)
    for package in SUITES:
        # The suites flush all databases, so each gets its own cluster.
        with cluster(args.piccolo, 3) as own:
            suite_through_changes(args, python, package, own, checks)


def examples_through_changes(args, python, nodes, checks):
    first, leaver, victim = nodes
    port, pipe = first.port, subprocess.PIPE
    counting = [python, PROGRAMS / "counting.py", str(port)]
    counters = {n: subprocess.Popen([*counting, n], stdin=pipe, stdout=pipe) for n in ("1", "16")}

    def counts():
        replies = first.connect().call_all(
            [c for n in counters for c in (("SELECT", n), ("GET", "count"))]
        )
        return [int(count or 0) for count in replies[1::2]]

    def meanwhile(what, wait):
        with ThreadPoolExecutor() as pool:
            change, results = pool.submit(wait), []
            while not (results and change.done()):
                results += run_examples(python, port).values()
            change.result()
        checks.holds(f"{what}: {sum(results)} of {len(results)} examples are right", all(results))
        before = counts()
        goes_on = until(PATIENCE, lambda: all(map(int.__gt__, counts(), before)))
        checks.holds(f"{what}: the threads go on from {before}", goes_on)

    with joining(first) as newcomer:
        meanwhile("a node joins", lambda: settle([*nodes, newcomer]))
        meanwhile("one leaves", lambda: leave(args, leaver))
        settle([first, victim, newcomer])
        meanwhile("one is killed", victim.kill)
        for database, counter in counters.items():
            count = counter.communicate(timeout=PATIENCE)[0].decode().strip()
            checks.holds(f"database {database}: 50 threads count to {count} without a gap", count)


def main():
    parts = {part.__name__: part for part in (suites, examples, changes)}
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("parts", nargs="*", default=parts, metavar="|".join(parts))
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    args, checks = parser.parse_args(), Checks()
    if unknown := set(args.parts) - set(parts):
        parser.error(f"no part is called {unknown.pop()}")
    python = APPLICATIONS.activate(args.target)
    require_programs("redis-server", *([] if args.parts == ["suites"] else ["node", "php"]))
    for part in [parts[name] for name in args.parts]:
        with cluster(args.piccolo, 3) as nodes:
            part(args, python, nodes, checks)
    checks.end()


if __name__ == "__main__":
    main()
