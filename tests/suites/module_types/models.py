"""Models of a document and of a Bloom filter, with random edits that are valid in any order."""

import json
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Protocol

from tests.harness.resp import Client, Reply

Command = Sequence[object]

MULTIPLIER = 0xC6A4A7935BD1E995
MASK = (1 << 64) - 1
ERROR_RATE = 0.01


@dataclass
class Edit:
    command: Command
    # Changes the model, and returns the reply that the command must get.
    apply: Callable[[], Reply]


class Model(Protocol):
    key: str

    def reset(self) -> list[Command]:
        """Returns to the initial value, and returns the commands that store it."""

    def edit(self, random: Random) -> Edit: ...

    def matches(self, client: Client) -> bool: ...


class Document:
    """Rows with lists of strings. A long string spans several of the pieces that a node stores."""

    def __init__(self, key: str, rows: int, string_bytes_max: int) -> None:
        self.key, self.rows, self._string_bytes_max = key, rows, string_bytes_max
        self.value: dict[str, Any] = {}

    def reset(self) -> list[Command]:
        random = Random(0)
        rows = [{"parts": self._strings(random), "notes": {}} for _ in range(self.rows)]
        self.value = {"rows": rows, "count": 0}
        return [("JSON.SET", self.key, "$", json.dumps(self.value))]

    def edit(self, random: Random) -> Edit:
        index, name = random.randrange(self.rows), random.choice("ab")
        row, strings = f"$.rows[{index}]", self._strings(random)

        def insert() -> Reply:
            parts = self.value["rows"][index]["parts"]
            parts[:0] = strings
            return [b"%d" % len(parts)]

        def trim() -> Reply:
            del self.value["rows"][index]["parts"][1:]
            return [b"1"]

        def replace() -> Reply:
            self.value["rows"][index]["parts"] = list(strings)
            return b"OK"

        def merge() -> Reply:
            self.value["rows"][index]["notes"][name] = strings[0]
            return b"OK"

        def delete() -> Reply:
            rows = self.value["rows"][index : index + 5]
            return b"%d" % sum(it["notes"].pop(name, None) is not None for it in rows)

        def count() -> Reply:
            self.value["count"] += index
            return b"[%d]" % self.value["count"]

        edits = [
            Edit(
                ("JSON.ARRINSERT", self.key, f"{row}.parts", 0, *map(json.dumps, strings)), insert
            ),
            Edit(("JSON.ARRTRIM", self.key, f"{row}.parts", 0, 0), trim),
            Edit(("JSON.SET", self.key, f"{row}.parts", json.dumps(strings)), replace),
            Edit(("JSON.MERGE", self.key, row, json.dumps({"notes": {name: strings[0]}})), merge),
            Edit(("JSON.DEL", self.key, f"$.rows[{index}:{index + 5}].notes.{name}"), delete),
            Edit(("JSON.NUMINCRBY", self.key, "$.count", index), count),
        ]
        return random.choice(edits)

    def matches(self, client: Client) -> bool:
        return bool(read_json(client, self.key) == self.value)

    def _strings(self, random: Random) -> list[str]:
        lengths = [random.randrange(self._string_bytes_max) for _ in range(random.randint(1, 3))]
        return [
            random.randbytes(length // 2).hex().replace("00", '"],\\\u00e9') for length in lengths
        ]


class Map:
    """A wide object, whose members are found through an index, and a long string."""

    def __init__(self, key: str, members: int) -> None:
        self.key, self._members = key, members
        self._value: dict[str, Any] = {}

    def reset(self) -> list[Command]:
        counts = {self._name(number): 0 for number in range(self._members)}
        self._value = {"text": '"\n' * self._members, "counts": counts}
        return [("JSON.SET", self.key, "$", json.dumps(self._value))]

    def edit(self, random: Random) -> Edit:
        # A few names throughout the object, so that each is removed and added often.
        name = self._name(random.randrange(0, self._members, self._members // 20))
        path, suffix = f"$.counts.{name}", "\\" * random.randrange(200)

        def add() -> Reply:
            if name in self._value["counts"]:
                return None
            self._value["counts"][name] = 0
            return b"OK"

        def count() -> Reply:
            if name not in self._value["counts"]:
                return b"[]"
            self._value["counts"][name] += 7
            return b"[%d]" % self._value["counts"][name]

        def delete() -> Reply:
            return b"%d" % (self._value["counts"].pop(name, None) is not None)

        def append() -> Reply:
            self._value["text"] += suffix
            return [b"%d" % len(self._value["text"])]

        edits = [
            Edit(("JSON.SET", self.key, path, 0, "NX"), add),
            Edit(("JSON.NUMINCRBY", self.key, path, 7), count),
            Edit(("JSON.DEL", self.key, path), delete),
            Edit(("JSON.STRAPPEND", self.key, "$.text", json.dumps(suffix)), append),
        ]
        return random.choice(edits)

    def matches(self, client: Client) -> bool:
        return bool(read_json(client, self.key) == self._value)

    @staticmethod
    def _name(number: int) -> str:
        return f"{'m' * (1 + number % 150)}{number}"


class Layer:
    def __init__(self, capacity: int, error_rate: float) -> None:
        self.capacity, self.error_rate, self.items = capacity, error_rate, 0
        bits_per_item = -math.log(error_rate) / math.log(2) ** 2
        self.hashes = math.ceil(math.log(2) * bits_per_item)
        self.bitmap = bytearray(8 * math.ceil(int(capacity * bits_per_item) / 64))

    def has(self, first: int, step: int) -> bool:
        return all(self.bitmap[bit // 8] >> bit % 8 & 1 for bit in self._bits(first, step))

    def add(self, first: int, step: int) -> None:
        self.items += 1
        for bit in self._bits(first, step):
            self.bitmap[bit // 8] |= 1 << bit % 8

    def _bits(self, first: int, step: int) -> list[int]:
        return [((first + at * step) & MASK) % (8 * len(self.bitmap)) for at in range(self.hashes)]


class Filter:
    """The first half of its first layer starts with random bits, so that it is large at once."""

    def __init__(self, key: str, capacity: int) -> None:
        self.key, self._capacity = key, capacity
        self._layers: list[Layer] = []

    def reset(self) -> list[Command]:
        self._layers = [layer := Layer(self._capacity, ERROR_RATE / 2)]
        noise = Random(0).randbytes(len(layer.bitmap) // 2)
        layer.bitmap[: len(noise)] = noise
        return [
            ("BF.RESERVE", self.key, ERROR_RATE, self._capacity),
            ("BF.LOADCHUNK", self.key, len(noise) + 1, noise),
        ]

    def edit(self, random: Random) -> Edit:
        items = [random.randbytes(random.randint(1, 12)) for _ in range(random.randint(1, 4))]
        return Edit(("BF.MADD", self.key, *items), lambda: [self._add(item) for item in items])

    def matches(self, client: Client) -> bool:
        cursor, bitmap = b"1", b""
        while cursor != b"0":
            cursor, chunk = strings_of(client.call("BF.SCANDUMP", self.key, cursor))
            bitmap += chunk
        count = b"%d" % sum(layer.items for layer in self._layers)
        expected = b"".join(layer.bitmap for layer in self._layers)
        return (bitmap, client.call("BF.CARD", self.key)) == (expected, count)

    def _add(self, item: bytes) -> Reply:
        first = murmur_hash_64a(item, MULTIPLIER)
        step = murmur_hash_64a(item, first)
        if any(layer.has(first, step) for layer in self._layers):
            return b"0"
        if (last := self._layers[-1]).items == last.capacity:
            self._layers.append(Layer(2 * last.capacity, last.error_rate / 2))
        self._layers[-1].add(first, step)
        return b"1"


def murmur_hash_64a(data: bytes, seed: int) -> int:
    state = seed ^ (len(data) * MULTIPLIER & MASK)
    for at in range(0, len(data), 8):
        word = int.from_bytes(data[at : at + 8], "little")
        if at + 8 <= len(data):
            word = word * MULTIPLIER & MASK
            word = (word ^ word >> 47) * MULTIPLIER & MASK
        state = (state ^ word) * MULTIPLIER & MASK
    state = (state ^ state >> 47) * MULTIPLIER & MASK
    return state ^ state >> 47


def read_json(client: Client, key: str, path: str = ".") -> object:
    text = client.call("JSON.GET", key, path)
    assert isinstance(text, bytes), f"{key} is absent"
    return json.loads(text)


def strings_of(reply: Reply) -> list[bytes]:
    assert isinstance(reply, list)
    return [it for it in reply if isinstance(it, bytes)]
