"""What the clients send, and which replies count as a success. No I/O."""

import dataclasses
import enum
import functools
import random
import re
from collections.abc import Callable, Sequence

from tests.harness.resp import encode

Command = tuple[object, ...]

KEYS = 1_000_000
VALUE = b"x" * 100
OK, INTEGER = rb"\+OK\r\n", rb":\d+\r\n"
# A job from its creation to its removal. As in BullMQ, the job's own key is not declared.
JOB_SCRIPT = """
local meta, counter, waiting, active, events = unpack(KEYS)
if redis.call('HGET', meta, 'paused') then return nil end
local added = redis.call('INCR', counter)
redis.call('HSET', ARGV[1] .. added, 'payload', ARGV[2])
redis.call('RPUSH', waiting, added)
local taken = redis.call('LMOVE', waiting, active, 'LEFT', 'RIGHT')
local payload = redis.call('HGET', ARGV[1] .. taken, 'payload')
redis.call('DEL', ARGV[1] .. taken)
redis.call('LREM', active, 1, taken)
redis.call('XADD', events, 'MAXLEN', '~', 100, '*', 'completed', taken)
return string.len(payload)
"""
# A rate limiter that takes a token from each bucket, or from none. Lua computes each new value from
# the last, so no script can know its writes before the previous script has run.
BUCKETS_SCRIPT = """
local tokens, fewest = {}, math.huge
for at = 1, #KEYS do
  tokens[at] = tonumber(redis.call('GET', KEYS[at]) or ARGV[1])
  fewest = math.min(fewest, tokens[at])
end
if fewest == 0 then return redis.error_reply('ERR a bucket is empty') end
for at = 1, #KEYS do
  redis.call('SET', KEYS[at], tokens[at] - 1)
end
return fewest - 1
"""
BUCKET_TOKENS = 1_000_000_000


class Outcome(enum.Enum):
    SUCCESS = enum.auto()
    BUSY = enum.auto()
    TIMEOUT = enum.auto()
    # Any other error, or a wrong reply.
    FAILURE = enum.auto()


@dataclasses.dataclass(frozen=True)
class Operation:
    """Commands that a client sends as one pipeline."""

    title: str
    # Gets the client's number.
    commands: Callable[[int], Sequence[Command]]
    # A regular expression for all replies together.
    success: bytes
    is_write: bool = True

    def request(self, client: int) -> bytes:
        return b"".join([encode(*command) for command in self.commands(client)])

    def with_wait(self) -> "Operation":
        """A write then succeeds only once a replica has it. WAIT is part of the same pipeline."""
        if not self.is_write:
            return self
        success = self.success + rb":[1-9]\r\n"
        return Operation(self.title, lambda n: [*self.commands(n), ("WAIT", 1, 0)], success)

    @functools.cached_property
    def reply_count(self) -> int:
        return len(self.commands(0))


class Replies:
    """The replies to one operation, which may arrive in pieces."""

    def __init__(self, operation: Operation) -> None:
        self.received = b""
        self._success, self._missing = operation.success, operation.reply_count
        self._parsed_bytes = 0
        self._error_codes: set[bytes] = set()

    def feed(self, data: bytes) -> Outcome | None:
        """None while replies are missing."""
        self.received += data
        if re.fullmatch(self._success, self.received):
            return Outcome.SUCCESS
        self._parse()
        if self._missing or self._parsed_bytes > len(self.received):
            return None
        return Outcome.BUSY if self._error_codes == {b"BUSY"} else Outcome.FAILURE

    def _parse(self) -> None:
        while self._missing and (end := self.received.find(b"\r\n", self._parsed_bytes)) >= 0:
            line = self.received[self._parsed_bytes : end]
            kind, rest = line[:1], line[1:]
            self._parsed_bytes, self._missing = end + 2, self._missing - 1
            if kind == b"-":
                self._error_codes.add(rest.partition(b" ")[0])
            elif kind == b"*" and rest != b"-1":
                self._missing += int(rest)
            elif kind == b"$" and rest != b"-1":
                self._parsed_bytes += int(rest) + 2


def _key(prefix: str = "key") -> str:
    return f"{prefix}:{random.randrange(KEYS)}"


def _transaction(*commands: Command) -> list[Command]:
    return [("MULTI",), *commands, ("EXEC",)]


def _committed(*replies: bytes) -> bytes:
    return OK + rb"\+QUEUED\r\n" * len(replies) + rb"\*%d\r\n" % len(replies) + b"".join(replies)


def _rate_limit() -> list[Command]:
    key = _key("count")
    return _transaction(("INCR", key), ("EXPIRE", key, 60))


def _queue_keys(prefix: str) -> list[str]:
    return [prefix + name for name in ("meta", "id", "wait", "active", "events")]


def job(title: str, prefix: str) -> Operation:
    keys = _queue_keys(prefix)
    command = ("EVAL", JOB_SCRIPT, len(keys), *keys, prefix, VALUE)
    return Operation(title, lambda _: [command], rb":%d\r\n" % len(VALUE))


def job_as_transaction(title: str, prefix: str) -> Operation:
    """The calls of JOB_SCRIPT. The client chooses the job's id, since MULTI cannot use a reply."""
    meta, counter, waiting, active, events = _queue_keys(prefix)

    def commands(_: int) -> list[Command]:
        number = random.randrange(KEYS)
        return _transaction(
            ("HGET", meta, "paused"),
            ("INCR", counter),
            ("HSET", f"{prefix}{number}", "payload", VALUE),
            ("RPUSH", waiting, number),
            ("LMOVE", waiting, active, "LEFT", "RIGHT"),
            ("HGET", f"{prefix}{number}", "payload"),
            ("DEL", f"{prefix}{number}"),
            ("LREM", active, 1, number),
            ("XADD", events, "MAXLEN", "~", 100, "*", "completed", number),
        )

    nil, one, an_id = rb"\$-1\r\n", rb":1\r\n", rb"\$\d+\r\n[\d-]+\r\n"
    payload = rb"\$%d\r\n%b\r\n" % (len(VALUE), VALUE)
    success = _committed(nil, INTEGER, one, one, an_id, payload, one, one, an_id)
    return Operation(title, commands, success)


BUCKETS = Operation(
    "script on token buckets",
    lambda _: [("EVAL", BUCKETS_SCRIPT, 3, "quota:site", "quota:api", _key("user"), BUCKET_TOKENS)],
    INTEGER,
)
PING = Operation("PING", lambda _: [("PING",)], rb"\+PONG\r\n", is_write=False)
WORKLOADS = {
    "get": Operation(
        "GET", lambda _: [("GET", _key())], rb"\$(-1|100\r\n%b)\r\n" % VALUE, is_write=False
    ),
    "set": Operation("SET", lambda _: [("SET", _key(), VALUE)], OK),
    "multi-2": Operation(
        "MULTI, two random keys",
        lambda _: _transaction(("SET", _key(), VALUE), ("SET", _key(), VALUE)),
        _committed(OK, OK),
    ),
    "multi-hot": Operation(
        "MULTI, two hot keys, one changed",
        lambda _: _transaction(("SADD", "queues", "default"), ("LPUSH", "queue:default", "x")),
        _committed(INTEGER, INTEGER),
    ),
    "multi-two-hot": Operation(
        "MULTI, two hot keys, both changed",
        lambda _: _transaction(("INCR", "stat:enqueued"), ("LPUSH", "queue:mail", "x")),
        _committed(INTEGER, INTEGER),
    ),
    "multi-one-hot": Operation(
        "MULTI, a random and a hot key",
        lambda _: _transaction(("SET", _key(), VALUE), ("INCR", "stat:processed")),
        _committed(OK, INTEGER),
    ),
    "20-multis": Operation(
        "pipeline of 20 MULTIs",
        lambda _: [command for _ in range(20) for command in _rate_limit()],
        _committed(INTEGER, rb":1\r\n") * 20,
    ),
    "job": job("script of a job queue", "bull:mail:"),
}
ORDER = Operation(
    "MULTI, a private and a hot key",
    lambda client: _transaction(("INCR", "orders"), ("INCR", f"customer:{client}")),
    _committed(INTEGER, INTEGER),
)
