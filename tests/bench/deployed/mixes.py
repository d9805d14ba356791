"""Loads of 95 % reads and 5 % SETs on existing keys. No I/O."""

import dataclasses
import itertools
import random
from collections.abc import Callable, Sequence

from tests.bench.deployed.operations import OK, Operation

VALUE = b"x" * 1024
READ_SHARE = 0.95
MGET_KEYS = 10
# As in YCSB.
ZIPF_EXPONENT = 0.99
SINGLE_SLOT_DATABASE = 16
GET, MGET, SET = "GET", f"MGET of {MGET_KEYS}", "SET"
_FOUND = rb"\$%d\r\nx{%d}\r\n" % (len(VALUE), len(VALUE))


@dataclasses.dataclass(frozen=True)
class Mix:
    # GET or MGET.
    read: str
    is_zipf: bool = False
    database: int = 0

    @property
    def title(self) -> str:
        keys = "Zipf" if self.is_zipf else "random keys"
        return f"{self.read}, {'single-slot database' if self.database else keys}"

    def generator(self, keys: Sequence[bytes]) -> Callable[[], Operation]:
        weights = (rank**-ZIPF_EXPONENT for rank in range(1, len(keys) + 1))
        sums = list(itertools.accumulate(weights)) if self.is_zipf else None

        def pick(count: int) -> list[bytes]:
            return random.choices(keys, cum_weights=sums, k=count)

        if self.read == GET:
            read = Operation(GET, lambda _: [("GET", *pick(1))], _FOUND, is_write=False)
        else:
            found = rb"\*%d\r\n" % MGET_KEYS + _FOUND * MGET_KEYS
            read = Operation(MGET, lambda _: [("MGET", *pick(MGET_KEYS))], found, is_write=False)
        write = Operation(SET, lambda _: [("SET", *pick(1), VALUE)], OK)
        return lambda: read if random.random() < READ_SHARE else write


MIXES = [
    Mix(read, is_zipf, database)
    for is_zipf, database in ((False, 0), (True, 0), (False, SINGLE_SLOT_DATABASE))
    for read in (GET, MGET)
]
