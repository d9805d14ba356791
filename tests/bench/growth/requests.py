"""Turns a case into commands, creates their keys, and measures them."""

import functools
import hashlib
import itertools
import re
from enum import Enum
from string import Template

from tests.bench.growth.cases import FIXTURES
from tests.bench.growth.meter import Command, Cost, Meter
from tests.harness.resp import Reply

# Transactions copy strings below 256 KiB, which would hide growth.
STRING_BYTES_PER_ELEMENT = 270
# Makes a name or a member long.
PADDING = "x" * 300
DEPTH = 100
EXISTS = "return redis.call('EXISTS', unpack(KEYS))"
LIBRARY = f"""#!lua name=growth
redis.register_function{{
  function_name='exists', flags={{'no-writes'}}, callback=function(KEYS) {EXISTS} end
}}"""
# A command takes another path if its script has already written its key.
AFTER_WRITES = """
redis.call('INCR', KEYS[1])
redis.call('INCR', KEYS[2])
for at = 3, #KEYS do redis.call('EXPIRE', KEYS[at], 80000) end
return redis.call(unpack(ARGV))"""
# The slots of the hashtags a and b belong to different shards.
COUNTERS = ["{a}counter", "{b}counter"]


class Mode(Enum):
    ONE_SLOT = "in one slot"
    SLOTS = "across slots"
    MULTI = "in a MULTI across slots"
    SCRIPT = "in a script across slots"


class Requests:
    """The keys on a metered node. MIGRATE goes to `target_port`."""

    def __init__(self, meter: Meter, target_port: int) -> None:
        self.meter, self.target_port = meter, target_port
        self.shared_keys: set[str] = set()
        self.unique = itertools.count(9_000_000_000)
        meter.client.call_all([("SCRIPT", "LOAD", EXISTS), ("FUNCTION", "LOAD", LIBRARY)])

    def measure(self, case: str, mode: Mode, size: int) -> tuple[Cost, Reply]:
        (*before, command), keys = self._prepare(case, mode, size)
        if case.startswith("MULTI"):
            return self.meter.measure([*before, command], keys)
        self.meter.client.call_all(before)
        commands = [command]
        if mode == Mode.MULTI:
            commands = [["MULTI"], *(["INCR", key] for key in COUNTERS), command, ["EXEC"]]
        elif mode == Mode.SCRIPT:
            commands = [["EVAL", AFTER_WRITES, str(len(keys) + 2), *COUNTERS, *keys, *command]]
        cost, reply = self.meter.measure(commands, [] if mode == Mode.ONE_SLOT else keys)
        if case.startswith("WATCH"):
            self.meter.client.call("UNWATCH")
        return cost, reply[-1] if mode == Mode.MULTI and isinstance(reply, list) else reply

    def variables(self, size: int) -> dict[str, object]:
        return {
            **_documents(size),
            "n": size,
            "mid": size // 2,
            "text": "x" * size * STRING_BYTES_PER_ELEMENT,
            "padding": PADDING,
            "levels": ".a" * DEPTH,
            "last_bit": 8 * (size * STRING_BYTES_PER_ELEMENT - 1),
            "unique": next(self.unique),
            # Keeps a hash out of its compact encoding.
            "long": "x" * 100,
            "new": ">",
            "increment": "for _ = 1, 3 do redis.call('INCR', KEYS[1]) end",
            "script": EXISTS,
            "sha": hashlib.sha1(EXISTS.encode()).hexdigest(),
            "port": self.target_port,
        }

    def _prepare(self, line: str, mode: Mode, size: int) -> tuple[list[Command], list[str]]:
        """The commands of a line, and their keys, which are created."""
        line = re.sub(r"< (.*?) >", lambda match: _repeat(match[1], size), line)
        names = dict.fromkeys(re.findall(r"[@!][\w*]+", line))
        keys = {name: _key(name, mode, size) for name in names}
        creations = [self._creation(name, key, size) for name, key in keys.items()]
        self.meter.client.call_all(list(itertools.chain(*creations)))
        variables = self.variables(size)

        def expand(word: str) -> str | bytes:
            if word == "$dump":
                dump = self.meter.client.call_all(self._prepare("DUMP @hash", mode, size)[0])[0]
                assert isinstance(dump, bytes)
                return dump
            return Template(word).substitute(variables) if "$" in word else keys.get(word, word)

        return [list(map(expand, words.split())) for words in line.split(";")], [*keys.values()]

    def _creation(self, name: str, key: str, size: int) -> list[Command]:
        if key in self.shared_keys:
            return []
        if name[0] == "@":
            self.shared_keys.add(key)
        fixture = name[1:].lower().rstrip("0123456789")
        if fixture not in FIXTURES:
            return [["DEL", key]]
        # Copying is much faster than building, and the original stays unchanged.
        original = f"{{a}}original:{fixture}:{size}"
        if original not in self.shared_keys:
            self.shared_keys.add(original)
            line = FIXTURES[fixture].replace("KEY", original)
            self.meter.client.call_all(self._prepare(line, Mode.ONE_SLOT, size)[0])
        return [["COPY", original, key, "REPLACE"]]


@functools.cache
def _documents(size: int) -> dict[str, str]:
    def object_of(prefix: str, value: str) -> str:
        return "{" + ",".join(f'"{prefix}{number}":{value}' for number in range(size)) + "}"

    item = '{"n":1,"b":true,"s":"x","a":[1]}'
    return {
        "array": "[" + ",".join([item] * size) + "]",
        "object": object_of("m", "1"),
        "map": '{"users":' + object_of("m", item) + "}",
        "deep": '{"a":' * DEPTH + object_of("m", "1") + "}" * DEPTH,
        "names": object_of(PADDING, "1"),
        "prose": '{"s":"' + "A line with an escape at its end.\\n" * size + '"}',
    }


def _repeat(words: str, size: int) -> str:
    return " ".join(words.replace("#", str(number + 1)) for number in range(size))


def _key(name: str, mode: Mode, size: int) -> str:
    tag = "a"
    if mode != Mode.ONE_SLOT:
        tag = name[1:] if name[-1].isdigit() else "b" if name[1].isupper() else "a"
    return f"{{{tag}}}{name}:{size}"
