#!/usr/bin/env python3
"""Unmodified applications that need scripts or databases, at three nodes.

  suites    their own test suites, on redis-server and here: what passes there must pass here,
            unless it calls a command of a type that there is not
  examples  the programs of tests/clients/applications, which check their results
  changes   those again and again, and 50 threads that count under a lock, while a node joins,
            one leaves and one is killed

Installs from PyPI and npm into --folder. PHP is Debian's: see `tools` in tests/run.

  applications.py --piccolo target/release/piccolo [suites] [examples] [changes]
"""

import argparse
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

from goals import Goals
from nodes import cluster, joining, redis_server, settle, until
from packages import install

PROGRAMS = Path(__file__).resolve().parents[1] / "clients/applications"
# Each package, and what pytest is told to run of its source.
SUITES = {
    "redis==8.1.0": ["tests/test_lock.py"],
    "limits==5.8.0": ["--noconftest", "-mredis", "tests/test_strategy.py", "tests/test_storage.py"],
    "django_redis==7.0.0": ["tests/test_backend.py", "-ksqlite]"],
    "aiocache==0.12.3": ["tests/acceptance", "-mredis"],
    "dogpile_cache==1.5.0": ["tests/cache/test_redis_backend.py"],
}
PYTHON_PACKAGES = (
    *SUITES,
    *("django==5.2.20", "slowapi==0.1.10", "fastapi==0.168.4", "fastapi-cache2==0.2.2", "jinja2"),
    *("httpx==0.29.0", "pytest==9.2.0", "pytest-asyncio==1.5.0", "pytest-lazy-fixtures==1.4.1"),
    *("pytest-mock", "pytest-timeout", "pytest-xdist", "marshmallow", "msgpack", "pyjwt"),
)
NODE_PACKAGES = (
    *("redlock@4.2.0", "rate-limit-redis@6.0.1", "rate-limiter-flexible@11.6.2", "redis@4.7.1"),
    *("ioredis@5.11.1", "express@5.3.0", "express-rate-limit@8.7.6"),
)
OTHER_TYPE = re.compile(r"(?:unknown command|from script:) '(\w+)'.*Values are strings here")


def source(python, package, folder):
    tree = folder / "sources" / package.replace("==", "-")
    if not tree.exists():
        download = [python, "-m", "pip", "download", "-q", "--no-deps", "-d", tree.parent]
        subprocess.run([*download, "--no-binary", package.split("=")[0], package], check=True)
        subprocess.run(["tar", "-xf", f"{tree}.tar.gz"], cwd=tree.parent, check=True)
    return tree


def outcomes(python, tree, arguments, port):
    """Of each test what went wrong, and None if it has passed."""
    report = tree / f"{port}.xml"
    command = [
        python,
        "-m",
        "pytest",
        "-pelsewhere",
        "-oaddopts=",
        "-ofilterwarnings=",
        "--timeout=60",
    ]
    command += ["--tb=short", f"--junitxml={report}", *arguments]
    environment = {**os.environ, "PYTHONPATH": str(PROGRAMS), "APPLICATIONS_PORT": str(port)}
    with open(report.with_suffix(".log"), "w") as log:
        subprocess.run(command, cwd=tree, env=environment, stdout=log, stderr=log)
    cases = ElementTree.parse(report).iter("testcase")
    return {
        f"{case.get('classname')}.{case.get('name')}": "".join(case.itertext())
        if len(case)
        else None
        for case in cases
    }


def suites(args, python, nodes, goals):
    for package, arguments in SUITES.items():
        tree = source(python, package, args.folder)
        nodes[0].connect().call("FLUSHALL")
        with redis_server() as (_, port), ThreadPoolExecutor() as pool:
            theirs = pool.submit(outcomes, python, tree, arguments, port)
            ours = outcomes(python, tree, arguments, nodes[0].ports["client"])
        due = [test for test, wrong in theirs.result().items() if wrong is None]
        failed = {test: ours[test] for test in due if ours[test] is not None}
        wrong = [test for test, said in failed.items() if not OTHER_TYPE.search(said)]
        lacking = {name.upper() for said in failed.values() for name in OTHER_TYPE.findall(said)}
        told = f"{len(due)} of {len(ours)} pass on redis-server, {len(due) - len(failed)} here"
        told += f"; {len(failed) - len(wrong)} need {' '.join(sorted(lacking))}" if lacking else ""
        goals.holds(f"{package}: {told}", due and not wrong)
        for test in wrong:
            print(f"{test}: {failed[test][-600:]}", file=sys.stderr)


def run_examples(python, port):
    """Whether each has found its results right."""
    programs = {"with_fastapi.py": python, "with_node.js": "node", "with_laravel.php": "php"}
    return {
        name: subprocess.run([runs, PROGRAMS / name, str(port)], timeout=120).returncode == 0
        for name, runs in programs.items()
    }


def examples(_, python, nodes, goals):
    with redis_server() as (_, port):
        for server, at in (("redis-server", port), ("piccolo", nodes[0].ports["client"])):
            for name, is_right in run_examples(python, at).items():
                goals.holds(f"{name} on {server}", is_right)
            symfony = ["php", PROGRAMS / "with_symfony.php", str(at)]
            ended = subprocess.run(symfony, capture_output=True, text=True, timeout=120)
            if lacking := OTHER_TYPE.search(ended.stdout + ended.stderr):
                print(f"with_symfony.php does NOT work on {server}: it needs {lacking[1]}")
            else:
                goals.holds(f"with_symfony.php on {server}", ended.returncode == 0)


def changes(args, python, nodes, goals):
    first, leaver, victim = nodes
    port, pipe = first.ports["client"], subprocess.PIPE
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
        goals.holds(f"{what}: {sum(results)} of {len(results)} examples are right", all(results))
        before = counts()
        goes_on = until(30, lambda: all(map(int.__gt__, counts(), before)))
        goals.holds(f"{what}: the threads go on from {before}", goes_on)

    with joining(first) as newcomer:
        meanwhile("a node joins", lambda: settle([*nodes, newcomer]))
        leave = [args.piccolo, "leave", f"--admin=127.0.0.1:{leaver.ports['admin']}"]
        meanwhile("one leaves", lambda: subprocess.run(leave, check=True, stdout=pipe))
        settle([first, victim, newcomer])
        meanwhile("one is killed", victim.kill)
        for database, counter in counters.items():
            count = counter.communicate(timeout=60)[0].decode().strip()
            goals.holds(f"database {database}: 50 threads count to {count} without a gap", count)


def main():
    parts = {part.__name__: part for part in (suites, examples, changes)}
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("parts", nargs="*", default=parts, metavar="|".join(parts))
    parser.add_argument("--piccolo", default="target/release/piccolo")
    parser.add_argument(
        "--folder", type=lambda path: Path(path).resolve(), default="target/applications"
    )
    args, goals = parser.parse_args(), Goals()
    python = install(args.folder, PYTHON_PACKAGES, NODE_PACKAGES)
    for part in [parts[name] for name in args.parts]:
        with cluster(args.piccolo, 3) as nodes:
            part(args, python, nodes, goals)
    goals.end()


if __name__ == "__main__":
    main()
