"""The test suite of Redis 7.0 in external mode, on the units that cover Piccolo's features.

The suite is that of Debian's source package: it needs `tests/setup --full`. Each unit gets a new
node. Some of its tests measure time: run nothing beside them.

A test may fail only for a reason that the guide documents: a command under "Not supported", or a
difference whose wording is quoted below. Any other failure fails this tool, and so does a unit that
does not run to completion.

  python3 -m tests.compat.redis_suite [--shards 2] [--database 16] [--verbose] [UNIT ...]
"""

import argparse
import collections
import os
import re
import subprocess
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.dependencies import REDIS
from tests.harness.nodes import cluster
from tests.harness.packages import require_programs
from tests.harness.project import PICCOLO, ROOT, TARGET

HERE = Path(__file__).resolve().parent
GUIDE = "".join(
    (ROOT / f"docs/{page}.md").read_text()
    for page in (
        "reference/commands",
        *(f"applications/{it}" for it in ("clients", "data-types", "messaging", "scripts")),
    )
)
UNSUPPORTED = GUIDE.split("## Not supported")[1].split("\n# ")[0]
# The first column of the table, without subcommands.
ABSENT = {
    name
    for cell in re.findall(r"(?m)^\| (.*?) \|", UNSUPPORTED)
    for name in re.findall(r"`([A-Z_-]+)`", cell)
}
# The other units test only unsupported commands, or start their own servers.
UNITS = (
    *("type/string", "type/incr", "keyspace", "expire", "scan", "multi", "protocol", "quit"),
    *("other", "info-command", "introspection", "introspection-2", "pause", "slowlog"),
    *("latency-monitor", "lazyfree", "querybuf", "scripting", "bitops", "bitfield"),
    *("type/hash", "type/list", "type/list-2", "type/list-3", "type/set", "type/zset", "sort"),
    *("type/stream", "type/stream-cgroups", "pubsub", "pubsubshard", "tracking", "acl", "acl-v2"),
    *("hyperloglog", "geo"),
)
OPTIONS = ("--singledb", "--ignore-encoding", "--ignore-digest", "--durable", "--timeout", "120")
LEFT_OUT = "-needs:repl -needs:debug -needs:save"
# It waits forever for invalidations of keys that its script declares but does not read. Like Redis
# 7.2, Piccolo tracks the keys that a script reads.
HANGING_TEST = "Tracking only occurs for scripts when a command calls a read-only command"
# For each of these units, a text and what replaces its first occurrence.
EDITS = {
    # Only the later parts of these units need servers of their own.
    "pubsubshard": (" external:skip", ""),
    "acl": (" external:skip", ""),
    "acl-v2": (" external:skip", ""),
}
# Patterns in the ACL units, and their replacements.
ACL_EDITS = {
    # This test needs DEBUG, but lacks the tag.
    r"\{\*NOPERM\*debug\*\}": r"\g<0> {needs:debug}",
    # The texts of Redis 7.2, whose version Piccolo reports.
    r"assert_equal \{\+@all\} ": "assert_equal {+@all +client|id} ",
    r"(NOPERM\*(?:key|channel))s": r"\1",
    r'"This user( has no permissions.*" +\[r ACL DRYRUN (\S+))': r'"User \2\1',
    "user hpuser on nopass": "user hpuser on nopass sanitize-payload",
}

# Quotes from the guide, and the error that each documents.
REFUSALS = {
    "until it restarts. `atomicity`, `maxmemory`, `maxmemory-policy`, `requirepass`": (
        r"CONFIG SET [^']*'(?!(maxmemory|maxmemory-policy|requirepass|slowlog-.*)')"
    ),
    "At most an hour": "exceeds the limit of 3600000",
    "is refused inside `MULTI`": "not allowed inside a transaction",
    "Refused: access times are not tracked": "idle time not tracked",
}
# Quotes from the guide, and the names of the tests that expect different behavior.
DIFFERENCES = {
    "and settings that Redis also has": "CONFIG GET (hidden configs|multiple args)",
    "Empty: nothing is recorded": "LATENCY HISTOGRAM",
    "Always 0: nothing is recorded": "LATENCY RESET",
    "replicas and lazy freeing": (
        "FLUSHDB ASYNC can reclaim|lazy free a stream|Tracking invalidation message of eviction"
    ),
    "`SCRIPT DEBUG`": "COMMAND LIST FILTERBY ACLCAT - list all",
    "counts neither the commands inside": (
        "Consistent eval error|LUA redis.error_reply API|command stats for scripts"
    ),
    "As in Valkey, the end is optional": "BITCOUNT syntax error #1",
    # These two expect the wording of an error in Redis 7.0.
    "With Valkey's `BYPOLYGON`": "GEOSEARCH BYRADIUS and BYBOX one must exist",
    "With all filters of Valkey 9.1": "CLIENT KILL with illegal arguments",
    # An empty node is not full. The second test finds what the first has written.
    "`--max-memory` counts entries alone": "Script - disallow write on OOM|.*metatable that call",
    "`string.dump` fails": "Binary code loading failed",
    "clients of that shard wait and get no `-BUSY`": ".* and script timeout|Timedout .*(KILL|dead)",
    "which takes some 400 KiB": "EVAL does not leak in the Lua stack",
    "uses no key runs even if memory is full": "allow-oom shebang flag|reject script do not cause",
    "its first 8 words, cut to 128 bytes": "SLOWLOG - .* arguments are trimmed",
    # It wants a set of 100000 integers to take more than a megabyte.
    "Elements are packed": "UNLINK can reclaim memory",
    "Scores are written in the fewest digits": "ZM?SCORE - (listpack|skiplist)",
    "`~` may keep another": "X(ADD|TRIM) with LIMIT delete|XTRIM with MAXLEN option basic",
    # It reads rdb_changes_since_last_save.
    "Omits the fields for forks, files": "SETBIT/BITFIELD only increase dirty",
    "the error is that of Redis 7.2": "Blocking XREADGROUP: (key deleted|key type changed|flushed)",
    # The suite is that of Redis 7.0, which refuses blocking commands in scripts.
    "return at once inside `MULTI` or a script": "EVAL - Scripts can't run (b[lrz]|XREAD and)",
    "`qbuf` is what waits": "query buffer resized correctly",
}


def unpack(target):
    """The unpacked suite, which reads redis_suite.tcl before it begins."""
    archive, folder = REDIS.archive(target), target / "redis-suite"
    folder.mkdir(exist_ok=True)
    tree = folder / f"redis-{REDIS.version}"
    subprocess.run(["tar", "-xf", archive, f"{tree.name}/tests"], cwd=folder, check=True)
    helper = tree / "tests/test_helper.tcl"
    procedures, rest = helper.read_text().split("# parse arguments\n")
    helper.write_text(f"{procedures}source {{{HERE}/redis_suite.tcl}}\n{rest}")
    for unit, (old, new) in EDITS.items():
        path = tree / f"tests/unit/{unit}.tcl"
        path.write_text(path.read_text().replace(old, new, 1))
    for path in tree.glob("tests/unit/acl*.tcl"):
        for old, new in ACL_EDITS.items():
            path.write_text(re.sub(old, new, path.read_text()))
    return tree


def run(args, tree, unit):
    """Runs one unit. Returns its events: kind, test and message."""
    events = tree / f"{unit.replace('/', '-')}.events"
    events.write_text("")
    with cluster(args.piccolo, 1, [f"--shards={args.shards}"]) as [node]:
        command = ["tclsh", "tests/test_helper.tcl", "--single", f"unit/{unit}", *OPTIONS]
        command += ["--tags", LEFT_OUT, "--host", "127.0.0.1", "--port", str(node.port)]
        command += ["--skiptest", HANGING_TEST]
        environment = {**os.environ, "PICCOLO_SUITE_EVENTS": str(events)}
        environment["PICCOLO_SUITE_DATABASE"] = str(args.database)
        environment["PICCOLO_SUITE_SHARDS"] = str(args.shards)
        with open(events.with_suffix(".log"), "w") as log:
            subprocess.run(command, cwd=tree, env=environment, stdout=log, stderr=log)
        if not node.is_ready():
            raise RuntimeError(f"the node is not ready after {unit}")
    return [line.split("\t") for line in events.read_text(errors="replace").split("\n") if line]


def excuse(test, refusals):
    """The documented reason why this test fails, or None."""
    for refusal in refusals:
        unknown = re.match(r"ERR (?:unknown command|Unknown .* from script:) '(.*?)'", refusal)
        if unknown and unknown[1].upper() in ABSENT:
            return f"no {unknown[1].upper()}"
        for words, pattern in REFUSALS.items():
            if re.search(pattern, refusal):
                return words
    asked = re.match(r"COMMAND GETKEYS (\w+)|(\w+) command is marked", test)
    if asked and asked[asked.lastindex] in ABSENT:
        return f"no {asked[asked.lastindex]}"
    return next((words for words, names in DIFFERENCES.items() if re.match(names, test)), None)


def judge(events, verbose):
    """Counts of each kind of event. A failure is `excused`, or printed and `wrong`."""
    counts, refusals = collections.Counter(), []
    for kind, test, said in events:
        counts[kind] += 1
        if kind == "done":
            break
        if kind == "testing":
            refusals = []
        elif kind == "refused":
            refusals.append(said)
        elif kind in ("err", "exception"):
            # A failure between tests has aborted its unit.
            why = test and excuse(test, refusals)
            counts["excused" if why else "wrong"] += 1
            if not why:
                print(f"  wrong: {said[:400]}")
            elif verbose:
                print(f"  {test}: {why}")
    return counts


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("units", nargs="*", default=UNITS)
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--database", type=int, default=0, help="16 puts all keys in one slot")
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    parser.add_argument("--verbose", action="store_true", help="says why each failure is expected")
    args, checks, total = parser.parse_args(), Checks(), collections.Counter()
    if gone := [words for words in (*REFUSALS, *DIFFERENCES) if words not in GUIDE]:
        raise SystemExit(f"the guide no longer says: {gone}")
    require_programs("tclsh")
    tree = unpack(args.target.resolve())
    summary = "{ok} pass, {excused} fail as documented, {wrong} otherwise, {ignore} left out"
    for unit in args.units:
        counts = judge(run(args, tree, unit), args.verbose)
        cut = "" if counts["done"] else f"; it did not end: see its log in {tree}"
        checks.holds(f"{unit}: {summary.format_map(counts)}{cut}", not cut and not counts["wrong"])
        total += counts
    print(summary.format_map(total))
    checks.end()


if __name__ == "__main__":
    main()
