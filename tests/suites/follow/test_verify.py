"""`--verify` without `--follow`."""

from tests.suites.follow.keyspace import send
from tests.suites.follow.program import command, run
from tests.suites.follow.test_stream import load_library

PAIRS = " ".join(f"{number} {number}" for number in range(600))
ENTRIES = ";".join(f"XADD @ {number} a 1" for number in range(1, 601))
STREAM = "XADD @ 1 a 1; XGROUP CREATE @ g 0"
# By key: its commands on both sides, those only on the target, and the report.
CASES = {
    "missing": ("SET @ 1", "DEL @", "is missing"),
    "surplus": ("PING", "SET @ 1", "is only in the target"),
    "type": ("SET @ 1", "DEL @; RPUSH @ 1", "differs in type"),
    "ttl": ("SET @ 1 PXAT 4102444800000", "PEXPIREAT @ 4102444800001", "differs in expiry"),
    "string": ("SETRANGE @ 600000 a", "SETRANGE @ 600000 b", "differs in value"),
    "order": (f"RPUSH @ {PAIRS} a b", "RPOP @ 2; RPUSH @ b a", "differs in value"),
    "set": (f"SADD @ {PAIRS}", "SREM @ 7; SADD @ a", "differs in value"),
    "score": (f"ZADD @ {PAIRS} inf a 0.1 b", "ZINCRBY @ 1e-16 b", "differs in value"),
    "field": (f"HSET @ {PAIRS}", "HSET @ 7 8", "differs in value"),
    "field-ttl": ("HSET @ a 1", "HEXPIRE @ 900 FIELDS 1 a", "differs in value"),
    "entry": (f"{ENTRIES}; XDEL @ 600", "XDEL @ 599", "differs in value"),
    "last-id": (STREAM, "XSETID @ 5", "differs in value"),
    "group": (STREAM, "XGROUP SETID @ g 1", "differs in value"),
    "consumer": (STREAM, "XGROUP CREATECONSUMER @ g c", "differs in value"),
    "pending": (
        f"{ENTRIES}; XGROUP CREATE @ g 0; XREADGROUP GROUP g c STREAMS @ >",
        "XCLAIM @ g c 0 600",
        "differs in value",
    ),
}


def test_each_kind_of_difference_is_reported(source, target):
    words = command(source, target, "--verify")
    for server in (source, target):
        load_library(server, "tools")
        for key, (lines, _, _) in CASES.items():
            send(server, lines.replace("@", key))
    run(words, 0, f"compared {len(CASES) - 1} keys: 0 differences")
    for key, (_, lines, _) in CASES.items():
        send(target, lines.replace("@", key))
    send(target, "FUNCTION FLUSH; SELECT 20; SET other 1")
    output = run(words, 1, f": {len(CASES) + 2} differences")
    for key, (_, _, report) in CASES.items():
        assert f"`{key}` of database 0 {report}" in output
    assert "`other` of database 20" in output and "library `tools`" in output


def test_hyperloglogs_are_compared_by_their_registers(source, target):
    send(source, "CONFIG SET hll-sparse-max-bytes 0; PFADD visitors a b")
    send(target, "PFADD visitors a")
    run(command(source, target, "--verify"), 1, "differs in value")
    send(target, "PFADD visitors b")
    run(command(source, target, "--verify"), 0, "0 differences")
