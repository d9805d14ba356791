"""A workload of redis-benchmark for each common command, and the data that it needs."""

import dataclasses
import subprocess
from collections.abc import Iterable, Sequence

from tests.harness.nodes import Server
from tests.harness.resp import encode
from tests.harness.usage import cpu_s

CONNECTIONS = 48
# redis-benchmark replaces each occurrence with its own random number of as many digits.
RANDOM = "__rand_int__"
VALUE = "x" * 100
KEY = f"key:{RANDOM}"


@dataclasses.dataclass(frozen=True)
class Workload:
    # Words that are separated by spaces.
    command: str
    # Creates the data: this command is sent once for each number that RANDOM can become.
    setup: str = ""
    # The share of --keys that is the range of RANDOM.
    key_share: float = 1
    # The share of --calls in one measurement.
    call_share: float = 1

    def key_count(self, keys: int) -> int:
        return int(keys * self.key_share)


_SET = f"SET {KEY} {VALUE}"
_INCR = f"INCR counter:{RANDOM}"
_HSET = f"HSET hash field:{RANDOM} {VALUE}"
_HSET_TEN = f"HSET user:{RANDOM}" + "".join(f" field{at} {VALUE}" for at in range(10))
_LPUSH = f"LPUSH list {VALUE}"
_SADD = f"SADD set member:{RANDOM}"
_ZADD = f"ZADD zset {RANDOM} member:{RANDOM}"

WORKLOADS = {
    "GET": Workload(f"GET {KEY}", _SET),
    "SET": Workload(_SET, _SET),
    "MGET": Workload("MGET" + f" {KEY}" * 10, _SET, call_share=0.2),
    "MSET": Workload("MSET" + f" {KEY} {VALUE}" * 10, _SET, call_share=0.2),
    "INCR": Workload(_INCR, _INCR),
    "HSET": Workload(_HSET, _HSET),
    "HGET": Workload(f"HGET hash field:{RANDOM}", _HSET),
    "HGETALL": Workload(f"HGETALL user:{RANDOM}", _HSET_TEN, key_share=0.1, call_share=0.3),
    "LPUSH": Workload(_LPUSH, _LPUSH),
    # Follows LPUSH in each round, so the list keeps its length.
    "RPOP": Workload("RPOP list", _LPUSH),
    "LRANGE": Workload("LRANGE list 0 9", _LPUSH, call_share=0.5),
    "SADD": Workload(_SADD, _SADD),
    "SISMEMBER": Workload(f"SISMEMBER set member:{RANDOM}", _SADD),
    "ZADD": Workload(_ZADD, _ZADD, call_share=0.3),
    "ZRANGE": Workload("ZRANGE zset 0 9", _ZADD, call_share=0.5),
    "ZRANK": Workload(f"ZRANK zset member:{RANDOM}", _ZADD, call_share=0.3),
    "XADD": Workload(f"XADD stream MAXLEN ~ 10000 * field {VALUE}"),
    "EVAL": Workload(f"EVAL return(redis.call('GET',KEYS[1])) 1 {KEY}", _SET, call_share=0.5),
}


def select(names: Sequence[str] | None) -> dict[str, Workload]:
    """The workloads with these names, or all."""
    wanted = {*names, "LPUSH"} if names and "RPOP" in names else names or WORKLOADS
    return {name: workload for name, workload in WORKLOADS.items() if name in wanted}


def create_data(servers: Sequence[Server], workloads: Iterable[Workload], keys: int) -> None:
    for setup, count in {it.setup: it.key_count(keys) for it in workloads if it.setup}.items():
        parts = encode(*setup.split()).split(RANDOM.encode())
        commands = b"".join((b"%012d" % number).join(parts) for number in range(count))
        pipe(servers, commands)


def pipe(servers: Sequence[Server], commands: bytes) -> None:
    """Sends encoded commands to each server. Fails at an error reply."""
    for server in servers:
        client = ["redis-cli", "-p", str(server.port), "--pipe"]
        subprocess.run(client, input=commands, check=True, capture_output=True)


def cpu_us(
    servers: Sequence[Server], workload: Workload, keys: int, calls: int, flags: str
) -> float:
    """CPU time of all `servers` for one command. redis-benchmark fails at an error reply."""
    calls = int(calls * workload.call_share)
    sizes = f"-c {CONNECTIONS} -r {workload.key_count(keys)} -n {calls}"
    command = f"redis-benchmark -q {sizes} {flags} {workload.command}".split()
    before = cpu_s(servers)
    subprocess.run(command, check=True, capture_output=True)
    return (cpu_s(servers) - before) * 1e6 / calls
