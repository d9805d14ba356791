"""Servers and followers that last until the end of a test."""

import contextlib

import pytest

from tests.follow.program import SERVERS, Follower
from tests.harness.nodes import cluster, redis_server
from tests.harness.project import PICCOLO


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def target(stack):
    return stack.enter_context(cluster(PICCOLO, 1, ["--shards=2"]))[0]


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
    def start(words, awaited="in sync"):
        follower = Follower("import", [*words, "--follow"], 0, tmp_path)
        follower.start()
        stack.callback(follower.show_log)
        stack.callback(follower.kill)
        follower.awaits(awaited)
        return follower

    return start
