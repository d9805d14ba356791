"""CPU, memory and WAL bytes of JSON documents on one node, beside Valkey with valkey-json.

Both servers get the same requests in alternating order, and every reply is compared with a model.
Each shape gets new servers, so that no freed memory is reused. Exits with 1 if a figure misses its
floor. Without a module, only Piccolo is measured.

  python3 -m tests.bench.documents --valkey valkey-server --module libjson.so
"""

import argparse
import contextlib
import dataclasses
import itertools
import random
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.bench import lockstep, samples
from tests.bench.samples import Rounds
from tests.bench.subjects import ONE_SHARD, one_shard
from tests.harness import goals
from tests.harness.nodes import Node, Server, cluster, redis_server
from tests.harness.project import JSON_MODULE, PICCOLO, REDIS_SERVER
from tests.harness.resp import encode
from tests.harness.usage import cpu_s, resident
from tests.harness.waiting import PATIENCE, until

# A request and its expected reply.
Exchange = tuple[bytes, bytes]
# What was measured, its figure, and the most that is allowed.
Floor = tuple[str, float, float]

OK = b"+OK\r\n"
PIPELINE = 16
# Longer documents are sent and read one at a time.
PIPELINED_BYTES_MAX = 10_000
# A fifth of the writes change the field's length.
NUMBERS = range(100_000)
# A measurement of the root transfers this many bytes for each of --calls.
ROOT_BYTES_PER_CALL = 1000
LOGGED_EDITS = 100
LOGGED_BYTES_MAX = 4000


@dataclasses.dataclass(frozen=True)
class Shape:
    title: str
    # The document, with %d for the number in each field.
    template: bytes
    # A field's path, with %d for its index.
    path: str
    # The most CPU time relative to valkey-json.
    root_ratio_max: float
    field_ratio_max: float
    memory_ratio_max: float = 0.7


def array_of_objects(count: int) -> bytes:
    item = b'{"id":%d,"name":"user %05d","active":true,"price":%d.25,"tags":["new","sale"],'
    item += b'"quantity":%%d}'
    return b"[%b]" % b",".join(item % (10_000 + at, at, 10 + at % 90) for at in range(count))


def wide_object(count: int) -> bytes:
    return b"{%b}" % b",".join(b'"key%05d":%%d' % at for at in range(count))


SHAPES = [
    Shape("1 KB array", array_of_objects(10), "$[%d].quantity", 1, 1.5),
    Shape("1 MB array", array_of_objects(10_000), "$[%d].quantity", 1, 4),
    Shape("1 MB object", wide_object(60_000), "$.key%05d", 1, 4, memory_ratio_max=0.9),
]


class Model:
    """What a server must hold. Each operation returns its request and reply. No I/O."""

    def __init__(self, shape: Shape, stored_bytes: int) -> None:
        self._shape, self._field_count = shape, shape.template.count(b"%d")
        self._random = random.Random(0)
        self._numbers: dict[int, list[int]] = {}
        self.set_root(0)
        self.document_bytes = len(self._text(0))
        self.keys = range(max(1, stored_bytes // self.document_bytes))
        self.root_pipeline = PIPELINE if self.document_bytes <= PIPELINED_BYTES_MAX else 1

    def on_random_keys(self, operation: Callable[[int], Exchange], count: int) -> list[Exchange]:
        return [operation(key) for key in self._random.choices(self.keys, k=count)]

    def get_root(self, key: int) -> Exchange:
        return encode("JSON.GET", _name(key)), _bulk(self._text(key))

    def set_root(self, key: int) -> Exchange:
        self._numbers[key] = self._random.choices(NUMBERS, k=self._field_count)
        return encode("JSON.SET", _name(key), "$", self._text(key)), OK

    def get_field(self, key: int) -> Exchange:
        at = self._random.randrange(self._field_count)
        request = encode("JSON.GET", _name(key), self._shape.path % at)
        return request, _bulk(b"[%d]" % self._numbers[key][at])

    def set_field(self, key: int) -> Exchange:
        at = self._random.randrange(self._field_count)
        self._numbers[key][at] = number = self._random.choice(NUMBERS)
        return encode("JSON.SET", _name(key), self._shape.path % at, number), OK

    def _text(self, key: int) -> bytes:
        return self._shape.template % tuple(self._numbers[key])


def _name(key: int) -> str:
    return f"doc:{key:012}"


def _bulk(text: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(text), text)


def _step(connection: socket.socket, exchanges: Sequence[Exchange]) -> lockstep.Step:
    requests, replies = map(b"".join, zip(*exchanges, strict=True))
    return lockstep.Step(len(exchanges), [(connection, requests)], [(connection, replies)])


def send(server: Server, exchanges: Sequence[Exchange], pipeline: int) -> float:
    """Returns the server's CPU microseconds per request. Exits at a wrong reply."""
    with contextlib.ExitStack() as stack:
        connection = lockstep.connect(server, stack)
        starts = range(0, len(exchanges), pipeline)
        steps = [_step(connection, exchanges[at : at + pipeline]) for at in starts]
        before = cpu_s([server])
        for step in steps:
            step.run()
        return (cpu_s([server]) - before) * 1e6 / len(exchanges)


@contextlib.contextmanager
def new_servers(args: argparse.Namespace) -> Iterator[Mapping[str, Server]]:
    with one_shard(args.piccolo, "--replicas=1") as node:
        if not args.module:
            yield {"piccolo": node}
            return
        with redis_server("--loadmodule", str(args.module.resolve()), program=args.valkey) as redis:
            yield {"piccolo": node, "redis": redis}


def measure_memory(servers: Mapping[str, Server], shape: Shape, model: Model) -> Iterator[Floor]:
    """Stores the documents."""
    rounds, writes = Rounds("resident_bytes"), [*map(model.set_root, model.keys)]
    for name, server in servers.items():
        before = resident(server)
        send(server, writes, model.root_pipeline)
        rounds.add(shape.title, name, (resident(server) - before) / len(writes))
    print(rounds.describe(shape.title))
    if "redis" in servers:
        ratio = rounds.ratio(shape.title, "piccolo", "redis")
        yield f"{shape.title}, memory ratio", ratio, shape.memory_ratio_max


def measure_cpu(
    args: argparse.Namespace, servers: Mapping[str, Server], shape: Shape, model: Model
) -> Iterator[Floor]:
    root_calls = max(1, args.calls * ROOT_BYTES_PER_CALL // model.document_bytes)
    root = (root_calls, model.root_pipeline, shape.root_ratio_max)
    field = (args.calls, PIPELINE, shape.field_ratio_max)
    rows = {
        f"{shape.title}, set the root": (model.set_root, *root),
        f"{shape.title}, set a field": (model.set_field, *field),
        f"{shape.title}, get the root": (model.get_root, *root),
        f"{shape.title}, get a field": (model.get_field, *field),
    }
    rounds = Rounds("cpu_us")
    for number, row in itertools.product(range(args.rounds), rows):
        operation, calls, pipeline, _ = rows[row]
        exchanges = model.on_random_keys(operation, calls)
        for name in sorted(servers, reverse=bool(number % 2)):
            rounds.add(row, name, send(servers[name], exchanges, pipeline))
    for row, (_, _, _, most) in rows.items():
        print(rounds.describe(row))
        if "redis" in servers:
            yield f"{row}, CPU ratio", rounds.ratio(row, "piccolo", "redis"), most


def logged_bytes(node: Node, write: Exchange) -> float:
    def total() -> float:
        return node.metrics()['piccolo_log_written_bytes_total{kind="change"}']

    before = total()
    send(node, [write], 1)
    # The reply can precede the update of the metric.
    if not until(PATIENCE, lambda: total() > before):
        raise SystemExit(f"a write is not in the WAL after {PATIENCE} s")
    return total() - before


def measure_wal(piccolo: str) -> Iterator[Floor]:
    flags = [*ONE_SHARD, "--replicas=1", "--sync=always"]
    with cluster(piccolo, 1, flags, has_disks=True) as [node]:
        for shape in SHAPES:
            model = Model(shape, stored_bytes=0)
            logged_bytes(node, model.set_root(0))
            sizes = [logged_bytes(node, model.set_field(0)) for _ in range(LOGGED_EDITS)]
            send(node, [model.get_root(0)], 1)
            for size in sizes:
                samples.record(shape.title, "piccolo", logged_bytes=size)
            yield f"{shape.title}, most WAL bytes for a field", max(sizes), LOGGED_BYTES_MAX


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    add = parser.add_argument
    add("--piccolo", default=PICCOLO)
    add("--valkey", default=REDIS_SERVER)
    add("--module", type=Path, default=JSON_MODULE, help="default: PICCOLO_JSON_MODULE")
    add("--rounds", type=int, default=7)
    add("--calls", type=int, default=8000, help="of one measurement of a field")
    add("--stored-mb", type=int, default=64, help="of each shape")
    add("--exit-zero", action="store_true", help="only print a missed floor")
    args = parser.parse_args()
    if args.module and not args.module.is_file():
        parser.error(f"{args.module} is no file: give the path of valkey-json's libjson.so")
    if min(args.rounds, args.calls, args.stored_mb) < 1:
        parser.error("--rounds, --calls and --stored-mb must be positive")
    return args


def main() -> None:
    args = parse()
    floors = list(measure_wal(args.piccolo))
    for shape in SHAPES:
        model = Model(shape, args.stored_mb * 1_000_000)
        with new_servers(args) as servers:
            floors += measure_memory(servers, shape, model)
            floors += measure_cpu(args, servers, shape, model)
    for what, figure, most in floors:
        goals.at_most(what, figure, most)
    if not args.module:
        print("CPU and memory were not compared: give --module")
    has_missed = any(figure > most for _, figure, most in floors)
    sys.exit(int(has_missed and not args.exit_zero))


if __name__ == "__main__":
    main()
