"""Servers and followers for one test, and a target that all tests share."""

import contextlib
import itertools
import os

import pytest

from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO
from tests.suites.follow.keyspace import send
from tests.suites.follow.program import SERVERS, Follower


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture(scope="session")
def target_nodes():
    count = int(os.environ.get("PICCOLO_FOLLOW_NODES", "1"))
    with cluster(PICCOLO, count, ["--shards=2"]) as nodes:
        yield nodes


@pytest.fixture
def target(target_nodes):
    # The previous test's command may have left writes in its connections.
    send(target_nodes[0], "CLIENT KILL TYPE normal; CLIENT UNPAUSE; FLUSHALL; FUNCTION FLUSH")
    return target_nodes[0]


@pytest.fixture
def start_source(stack):
    def start(name, flags=""):
        flags = f"--repl-diskless-sync-delay 0 --enable-debug-command yes --hz 100 {flags}"
        return stack.enter_context(redis_server(*flags.split(), program=SERVERS[name]))

    return start


@pytest.fixture
def source(start_source):
    """With a snapshot on disk, which Redis starts at once."""
    return start_source("redis8", "--repl-diskless-sync no")


@pytest.fixture
def follow(stack, tmp_path):
    numbers = itertools.count()

    def start(words, awaited="in sync"):
        follower = Follower(f"import{next(numbers)}", [*words, "--follow"], 0, tmp_path)
        follower.start()
        stack.callback(follower.show_log)
        stack.callback(follower.kill)
        follower.awaits(awaited)
        return follower

    return start
