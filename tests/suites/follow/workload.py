"""Keys of all types, and random writes to them at a fixed rate."""

import binascii
import contextlib
import functools
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.harness.resp import encode
from tests.suites.follow.keyspace import now_millis, send

# `@` stands for the number of a group of keys, `#` for a digit, and `%` for a short TTL.
KEYS_PER_GROUP = 10
FILL = """SET n@ #;SET s@ text# EX 90000;SETBIT b@ 9# 1;PFADD p@ a #;HSET h@ a 1 f# 2
RPUSH l@ a b #;SADD t@ a b #;ZADD z@ 0.# a 2 b;GEOADD g@ 13.# 52 a;EXPIRE z@ 90000
XADD x@ * a #;XADD x@ * b #;XGROUP CREATE x@ g 0;XREADGROUP GROUP g c COUNT 1 STREAMS x@ >"""
WRITES = """INCR n@
APPEND s@ #;GETEX s@ EX 9000#
INCRBYFLOAT f@ 0.#;BITFIELD b@ INCRBY u8 # 3;BITOP XOR b2@ b@ n@;SETBIT b@ # 1
SET e@ 1 PX %;INCR e@
INCR e@;PERSIST e@
INCR e@;PEXPIRE e@ %;RENAME e@ e2@;INCR e@
MSET m@ # m2@ #;APPEND m@ x;COPY m@ m3@ REPLACE;DEL m@ m2@;APPEND m2@ y
MULTI;INCR n@;RPUSH l@ #;HINCRBY h@ a 1;EXEC
EVAL redis.call('lpush',KEYS[1],redis.call('incr',KEYS[2]),redis.call('time')[2]) 2 l@ n@
RPUSH l@ #;LMOVE l@ l2@ LEFT RIGHT;LTRIM l@ 0 9;RPUSH l2@ #;BLPOP l2@ 1;PEXPIRE l2@ %
SADD t@ c# d#;SUNIONSTORE t2@ t@ t3@;SPOP t@;SADD t2@ z#;SORT t@ ALPHA STORE l3@
ZINCRBY z@ 0.# m#;ZUNIONSTORE z2@ 1 z@;ZPOPMIN z2@;GEOADD g@ 1#.5 50 m#
HSET h@ f# 1;HINCRBYFLOAT h@ x 0.#;PFADD p@ e#;PFCOUNT p@
XADD x@ MAXLEN ~ 500 LIMIT 100 * a #;XREADGROUP GROUP g c# COUNT 1 STREAMS x@ >
XADD x@ * a #;XAUTOCLAIM x@ g c# 0 0 COUNT 1;XREADGROUP GROUP g d# STREAMS x@ 0
XADD y@ MAXLEN 3 * a #;XREADGROUP GROUP g c STREAMS x@ 0"""
WRITES_SINCE_REDIS_8 = """HSETEX h@ PX % FIELDS 1 f# 1;HINCRBY h@ f# 1
HSET h@ f# 1;HEXPIRE h@ 90000 FIELDS 1 f#;HPERSIST h@ FIELDS 1 f1
HSETEX h2@ PX % FIELDS 1 f# 1;MSETEX 2 e@ 1 e2@ 2 PX %"""
# Lines with these are a fifth as frequent, which makes about 6 % of the commands cross slots.
CROSS_SLOT = re.compile("BITOP|RENAME|MSET|LMOVE|STORE")
# Below the second without writes that a cut-over waits for.
SHORT_TTL_MILLIS_MAX = 900
HOT_GROUPS = 200
BATCH_LINES_MIN = 100
BATCH_LINES_MAX = 2000


@functools.cache
def _template(line, tag_length, ttl_length):
    """The line in RESP, with placeholders as long as their values. Encoding is slow."""
    text = line.replace("@", "@" * tag_length).replace("%", "%" * ttl_length)
    return b"".join(encode(*words.split()) for words in text.split(";")).decode()


class Workload:
    def __init__(self, sources, key_count, seed):
        self.sources, self.random = sources, random.Random(seed)
        self.group_count = key_count // KEYS_PER_GROUP
        self.writes = WRITES.splitlines()
        if send(sources[0], "COMMAND INFO HSETEX") != [None]:
            self.writes += WRITES_SINCE_REDIS_8.splitlines()
        self.writes += 4 * [line for line in self.writes if not CROSS_SLOT.search(line)]
        self.ranges = send(sources[0], "CLUSTER SLOTS") if len(sources) > 1 else []
        self.clocks = {port: f"clock{tag}" for port, tag in map(self._place, range(HOT_GROUPS))}
        self.sent_count = 0

    def fill(self):
        with self._clients() as clients:
            for first in range(0, self.group_count, 100):
                groups = range(first, min(first + 100, self.group_count))
                self._send(clients, [(FILL.replace("\n", ";"), group) for group in groups])

    @contextlib.contextmanager
    def running(self, commands_per_second):
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(self._write, commands_per_second, stop)
            try:
                yield
            finally:
                stop.set()
                writer.result()

    def lag_millis(self, target):
        """The age of the oldest of the timestamps that each batch writes to each master."""
        times = send(target, f"MGET {' '.join(self.clocks.values())}")
        return now_millis() - min(map(int, times))

    def _write(self, rate, stop):
        start, self.sent_count = time.monotonic(), 0
        with self._clients() as clients:
            while not stop.wait(start + self.sent_count / rate - time.monotonic()):
                # Larger batches make up for slow round trips on a busy machine.
                overdue = int((time.monotonic() - start) * rate) - self.sent_count
                size = min(max(overdue // 4, BATCH_LINES_MIN), BATCH_LINES_MAX)
                counts = [min(HOT_GROUPS, self.group_count), self.group_count] * (size // 2)
                groups = map(self.random.randrange, counts)
                self._send(clients, ((self.random.choice(self.writes), it) for it in groups))

    def _send(self, clients, lines):
        batches = {port: [f"SET {key} {now_millis()}\r\n"] for port, key in self.clocks.items()}
        for line, group in lines:
            port, tag = self._place(group)
            ttl = str(self.random.randrange(1, SHORT_TTL_MILLIS_MAX))
            text = _template(line, len(tag), len(ttl)).replace("@" * len(tag), tag)
            batches[port].append(text.replace("#", ttl[-1]).replace("%" * len(ttl), ttl))
            self.sent_count += line.count(";") + 1
        # Errors are ignored: a RENAME fails if its key has just expired.
        for port, batch in batches.items():
            commands = f"CLIENT REPLY OFF\r\n{''.join(batch)}CLIENT REPLY ON\r\n"
            clients[port].socket.sendall(commands.encode())
        assert all(client.file.readline() == b"+OK\r\n" for client in clients.values())

    def _place(self, group):
        """The port of the group's master, and the suffix of its keys."""
        slot = binascii.crc_hqx(b"%d" % group, 0) % 16384
        for first, last, master, *_ in self.ranges:
            if int(first) <= slot <= int(last):
                return int(master[1]), f"{{{group}}}"
        return self.sources[0].port, f":{group}"

    @contextlib.contextmanager
    def _clients(self):
        with contextlib.ExitStack() as stack:
            yield {
                source.port: stack.enter_context(contextlib.closing(source.connect()))
                for source in self.sources
            }
