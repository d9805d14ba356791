"""The warnings about users and settings, which are not copied."""

import pytest

from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.suites.follow.keyspace import send
from tests.suites.follow.program import SERVERS, command

SETUP = (
    "ACL SETUSER app on >secret ~app:* +get (+ping);"
    "CONFIG SET notify-keyspace-events Ex; CONFIG SET maxmemory-policy allkeys-lru"
)
WITH_WARNINGS = "the cut-over is safe; see the warnings about users and settings: point"


@pytest.fixture
def target(stack):
    """Not the shared target, since these tests change its users and settings."""
    return stack.enter_context(cluster(PICCOLO, 1, ["--shards=1", "--max-memory=0"]))[0]


def test_differences_are_named_before_and_at_the_cut_over(source, target, follow) -> None:
    send(source, f"{SETUP}; ACL SETUSER job on >old; CONFIG SET maxmemory 1g appendonly yes")
    send(target, "ACL SETUSER job on >new; ACL SETUSER operator on")
    follower = follow(command(source, target))
    follower.interrupt()
    follower.exits(0, WITH_WARNINGS)
    for output in follower.log.read_text().split("in sync"):
        assert 'the user "app" is missing' in output
        assert 'the user "job" has other rules or passwords' in output
        assert 'notify-keyspace-events is "xE" at the source, but "" at the target' in output
        assert 'maxmemory-policy is "allkeys-lru" at the source, but "noeviction"' in output
        assert 'maxmemory is "1000000000"' in output and 'appendonly is "yes"' in output
        assert not any(text in output for text in ("operator", '"default"', "#"))


@pytest.mark.parametrize("server", SERVERS)
def test_a_corrected_target_causes_no_warning(server, start_source, target, follow) -> None:
    source = start_source(server, "--repl-diskless-sync no --maxmemory 3gb")
    send(source, SETUP)
    follower = follow(command(source, target))
    send(target, f"{SETUP}; CONFIG SET maxmemory 1gb")
    follower.interrupt()
    follower.exits(0, "the cut-over is safe: point")


def test_a_forbidden_command_omits_only_its_comparison(source, target, follow) -> None:
    send(source, f"{SETUP}; ACL SETUSER default -acl")
    follower = follow(command(source, target))
    follower.interrupt()
    follower.exits(0, WITH_WARNINGS)
    output = follower.log.read_text()
    assert "users were not compared" in output and "allkeys-lru" in output


@pytest.mark.parametrize("rule", ["on", "-lolwut"])
def test_no_advice_removes_the_password_of_the_target(rule, source, target, follow) -> None:
    send(source, f"ACL SETUSER default {rule}")
    send(target, "CONFIG SET requirepass secret")
    words = command(source, target)
    words[3] = f"--to=redis://:secret@127.0.0.1:{target.port}"
    follower = follow(words)
    follower.interrupt()
    follower.exits(0, "the cut-over is safe")
    output = follower.log.read_text()
    assert ('"default"' in output) == ("except `nopass`" in output) == (rule != "on")
