"""The manual's payment runs once, wherever the attempt that timed out has been delayed."""

import contextlib

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.harness.resp import Client
from tests.suites.guide.reader import examples


@pytest.mark.parametrize("delayed", ["reply", "request"])
def test_a_payment_that_times_out_and_is_retried_runs_once(reader, capsys, delayed):
    reader.starts("piccolo serve --create")
    (example,) = examples("applications/retries.md", ["python"])
    names, attempts = {}, []
    exec(example, names)
    assert capsys.readouterr().out == "70\n"
    other = reader.stack.enter_context(contextlib.closing(Client(7379)))

    class DelayingConnection(redis.Connection):
        """Moves the first attempt to another connection, so that the client times out."""

        def send_command(self, *words, **options):
            if words[0] == "EVAL":
                attempts.append(words)
            if words[0] != "EVAL" or len(attempts) > 1:
                super().send_command(*words, **options)
            elif delayed == "reply":
                assert other.call(*words) == b"60"

    # Only the example retries.
    options = {"port": 7379, "socket_timeout": 0.3, "retry": Retry(NoBackoff(), 0)}
    pool = redis.ConnectionPool(DelayingConnection, host="127.0.0.1", **options)
    with names["client"], redis.Redis.from_pool(pool) as client:
        assert names["pay"](client, "ada", 10, "order-1") == 60
    if delayed == "request":
        assert other.call(*attempts[0]) == b"60"
    assert len(attempts) > 1 and other.call("GET", "{ada}:balance") == b"60"
