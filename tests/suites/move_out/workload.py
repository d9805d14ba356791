"""Writers of every type, which continue through failovers until the source is read-only."""

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from tests.harness.nodes import Server
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE
from tests.suites.follow.keyspace import send
from tests.suites.follow.workload import FILL, WRITES, WRITES_SINCE_REDIS_8
from tests.suites.move_out.comparison import DATABASES

Commands = list[Sequence[object]]

# As in the imported lines, `@` stands for a group of keys, `#` for a digit, `%` for a short TTL.
MORE_WRITES = """RENAME h@ h3@;RENAME z@ z3@;RENAME t@ t3@
RENAME x@ x3@;XGROUP CREATE x@ g 0 MKSTREAM
SET mixed@ #;RENAME mixed@ mixed2@;SADD mixed@ #;RENAME mixed@ mixed3@
MOVE s@ 1;MOVE l@ 2;COPY h@ h@ DB 2 REPLACE
UNLINK n@ p@ g@;HDEL h@ f#;SREM t@ c#;ZREM z@ m#
XGROUP CREATE x@ g# $;XGROUP DESTROY x@ g1;XGROUP DELCONSUMER x@ g c#;XTRIM x@ MAXLEN 2
RPUSH jobs a# b#"""
# Only for a target that is a Piccolo.
PICCOLO_FILL = """JSON.SET j@ $ {"n":#,"a":[]};BF.RESERVE bf@ 0.01 4;BF.ADD bf@ #
PICCOLO.SETWITHMETA c@ text text/x-#"""
PICCOLO_WRITES = """JSON.NUMINCRBY j@ $.n 1;JSON.ARRAPPEND j@ $.a "#";JSON.SET j@ $.f# {"x":0.5}
JSON.DEL j@ $.f#;EXPIRE j@ 9000#;JSON.SET j2@ $ [#];RENAME j2@ j3@
BF.MADD bf@ a% b%;EXPIRE bf@ 9000#;BF.ADD bf2@ #;RENAME bf2@ bf3@
PICCOLO.SETWITHMETA c@ text text/x-#
APPEND c@ #;EXPIRE c@ 9000#;RENAME c@ c2@
SET c@ text"""
RARE_WRITES = ("SWAPDB 1 2", "SELECT 2;FLUSHDB", "SELECT 17;FLUSHDB", "FUNCTION FLUSH")
BLOCKING_POPS = ("BLPOP jobs other 0.2", "BLMOVE jobs done LEFT RIGHT 0.2", "BZPOPMIN z:0 0.05")
# For each large key: the command that adds an element `?`, other plain writes, and bulk removals.
LARGE = {
    "large:h": ("HSET ! ? #", "HDEL ! ?", "HEXPIRE ! 9000# FIELDS 1 ?"),
    "large:t": ("SADD ! ?", "SREM ! ?", "SPOP ! 2#"),
    "large:z": ("ZADD ! #.% ?", "ZREM ! ?;ZINCRBY ! 0.# ?", "ZREMRANGEBYRANK ! 1# 3#"),
    "large:l": ("RPUSH ! ?", "LPOP !", "LTRIM ! 2# -1"),
}
LARGE_RARE_WRITES = ("EXPIRE ! 9000#", "PERSIST !", "COPY ! {!}:new REPLACE;RENAME {!}:new !")
LARGE_ELEMENTS = 2000
ELEMENT_BYTES = (150, 150, 600, 1000)
GROUP_COUNT = 12
SHORT_TTL_MILLIS_MAX = 400
BATCH_SECONDS = 0.04
LINES_PER_BATCH = 4
# Other errors are expected: a RENAME fails if its key has just expired, or during a failover.
MISTAKES = ("ERR unknown", "ERR syntax", "ERR wrong number")


class LenientClient(Client):
    """Returns errors as values, also those inside the reply to EXEC."""

    def reply(self):
        try:
            return super().reply()
        except Refused as refusal:
            return refusal


class Writer:
    """Sends batches. Before each, it appends a number to its own list, and increments a counter."""

    def __init__(
        self, name: str, seed: str, batch: Callable[["Writer"], Commands], ports: Sequence[int]
    ) -> None:
        self.name, self.random, self.batch, self.ports = name, random.Random(seed), batch, ports
        self.numbers = itertools.count()
        # By number, the time at which the writes were sent.
        self.acknowledged: dict[int, float] = {}
        # Commands for later batches, with the times at which they are due.
        self.planned: list[tuple[float, Sequence[object]]] = []

    def run(self, stop: threading.Event, is_refusal_final: threading.Event) -> None:
        while not stop.wait(BATCH_SECONDS):
            port = self.random.choice(self.ports)
            with contextlib.suppress(OSError), contextlib.closing(LenientClient(port)) as client:
                while self._write(client) or not is_refusal_final.is_set():
                    if stop.wait(BATCH_SECONDS):
                        break
                return

    def _write(self, client: Client) -> bool:
        """Returns False if the source is read-only."""
        number, sent = next(self.numbers), time.monotonic()
        log = [("SELECT", 0), ("RPUSH", f"log:{self.name}", number), ("INCR", f"sum:{self.name}")]
        replies = client.call_all(log)
        if all(isinstance(reply, bytes) for reply in replies):
            self.acknowledged[number] = sent
        replies += client.call_all(self.batch(self))
        errors = [str(reply) for reply in replies if isinstance(reply, Refused)]
        assert not [error for error in errors if error.startswith(MISTAKES)]
        return not any(error.startswith("READONLY") for error in errors)


class Workload(contextlib.AbstractContextManager):
    def __init__(self, sources: Sequence[Server], seed: int, is_for_piccolo: bool) -> None:
        self.sources, self.random = sources, random.Random(f"workload {seed}")
        self.fills = "\n".join([FILL] + is_for_piccolo * [PICCOLO_FILL]).replace("\n", ";")
        lines = [WRITES, WRITES_SINCE_REDIS_8, MORE_WRITES] + is_for_piccolo * [PICCOLO_WRITES]
        self.lines = "\n".join(lines).splitlines()
        keys = self.random.sample(sorted(LARGE), 3)
        self.element_bytes = {key: self.random.choice(ELEMENT_BYTES) for key in keys}
        # Some runs have no rare writes, since a flush or a whole copy repairs an earlier mistake.
        self.rare_share = self.random.choice((0, 0.02, 0.06))
        ports = [source.port for source in sources]
        batches = {"a": self._small, "b": self._small, "large": self._large, "pops": self._pop}
        self.writers = [Writer(name, f"{name} {seed}", it, ports) for name, it in batches.items()]
        self.pool, self.stop = ThreadPoolExecutor(len(batches)), threading.Event()
        # After a cancellation, some nodes may refuse writes for longer than others.
        self.is_refusal_final = threading.Event()
        self.running: list[Future[None]] = []
        self.flushed_at = 0.0

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.pool.shutdown()

    def fill(self) -> None:
        # The writers may have changed the types and groups of keys since a flush.
        with contextlib.closing(LenientClient(self.sources[0].port)) as client:
            for database in DATABASES:
                client.call("SELECT", database)
                for group in range(GROUP_COUNT):
                    client.call_all(_commands(self.random, self.fills, group))
            client.call("SELECT", 0)
            for key in self.element_bytes:
                for first in range(0, LARGE_ELEMENTS, 500):
                    adds = [
                        self._on_large(self.random, key, LARGE[key][0], element)[0]
                        for element in range(first, first + 500)
                    ]
                    client.call(*adds[0][:2], *(word for add in adds for word in add[2:]))
            client.call(*_library(self.random))

    def flush(self) -> None:
        with contextlib.closing(self.sources[0].connect()) as client:
            client.call_patiently("FLUSHALL")
        self.flushed_at = time.monotonic()
        self.fill()

    def start(self) -> None:
        self.is_refusal_final.clear()
        events = self.stop, self.is_refusal_final
        self.running = [self.pool.submit(writer.run, *events) for writer in self.writers]

    def await_refusals(self) -> None:
        """Each writer ends when it next gets READONLY."""
        self.is_refusal_final.set()
        for writer in self.running:
            writer.result(PATIENCE)

    def batch_count(self) -> int:
        """Raises the exception of a writer that has failed."""
        for writer in filter(Future.done, self.running):
            writer.result()
        return sum(len(writer.acknowledged) for writer in self.writers)

    def lost_writes(self, target: Server) -> Iterator[str]:
        for writer in self.writers:
            expected = {it for it, sent in writer.acknowledged.items() if sent > self.flushed_at}
            if lost := expected - set(map(int, send(target, f"LRANGE log:{writer.name} 0 -1"))):
                yield f"log:{writer.name} lacks {sorted(lost)}"
            if (count := int(send(target, f"GET sum:{writer.name}") or 0)) < len(expected):
                yield f"sum:{writer.name} is {count} after {len(expected)} increments"

    def _small(self, writer: Writer) -> Commands:
        dice = writer.random
        commands = [*_expiring(writer), ("SELECT", dice.choice(DATABASES))]
        for line in dice.choices(self.lines, k=LINES_PER_BATCH):
            commands += _commands(dice, line, dice.randrange(GROUP_COUNT))
        if dice.random() < self.rare_share:
            commands += _commands(dice, dice.choice(RARE_WRITES))
        if dice.random() < 0.06:
            deletion = ("FUNCTION", "DELETE", f"library{dice.randrange(3)}")
            commands.append(dice.choice([_library(dice), _library(dice), deletion]))
        return commands

    def _large(self, writer: Writer) -> Commands:
        dice, commands = writer.random, []
        for key in self.element_bytes:
            add, change, bulk = LARGE[key]
            lines = [add, change]
            if dice.random() < self.rare_share:
                lines.append(dice.choice([bulk, *LARGE_RARE_WRITES]))
            for line in ";".join(lines).split(";"):
                commands += self._on_large(dice, key, line, dice.randrange(2 * LARGE_ELEMENTS))
        return commands

    def _pop(self, writer: Writer) -> Commands:
        return _commands(writer.random, writer.random.choice(BLOCKING_POPS))

    def _on_large(self, dice: random.Random, key: str, line: str, element: int) -> Commands:
        name = str(element).zfill(self.element_bytes[key])
        return _commands(dice, line.replace("!", key).replace("?", name))


def _commands(dice: random.Random, line: str, group: int = 0) -> Commands:
    """The keys of every third group share a slot."""
    ttl = str(dice.randrange(1, SHORT_TTL_MILLIS_MAX))
    tag = f"{{{group}}}" if group % 3 == 2 else f":{group}"
    text = line.replace("@", tag).replace("#", ttl[-1]).replace("%", ttl)
    return [words.split() for words in text.split(";")]


def _expiring(writer: Writer) -> Commands:
    """Sets a new key with a short TTL, and rescues older ones shortly before they expire."""
    now, dice = time.monotonic(), writer.random
    due = [command for at, command in writer.planned if at <= now]
    writer.planned = [(at, command) for at, command in writer.planned if at > now]
    key, ttl = f"expiring:{dice.getrandbits(32)}", dice.randrange(100, SHORT_TTL_MILLIS_MAX)
    rescue = dice.choice([("PERSIST", key), ("EXPIRE", key, 90000)])
    writer.planned.append((now + ttl / 1000 - 1.5 * BATCH_SECONDS, rescue))
    return [*due, ("SET", key, 1, "PX", ttl)]


def _library(dice: random.Random) -> Sequence[object]:
    number, result = dice.randrange(3), dice.randrange(1000)
    code = f"redis.register_function('f{number}', function() return {result} end)"
    return "FUNCTION", "LOAD", "REPLACE", f"#!lua name=library{number}\n{code}"
