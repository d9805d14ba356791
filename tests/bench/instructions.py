#!/usr/bin/env python3
"""Checks the instructions per command of the sans-IO shard against limits.

Runs engine/benches/driven/shard_count.rs under callgrind, which counts only the turns: from bytes
in to bytes out, with parsing, slot, table and reply. The count does not depend on the machine's
load. A count more than 5 % above its limit fails. Then either fix the change, or raise the limit in
a commit that says what the instructions are spent on.

usage: python3 -m tests.bench.instructions PATH_TO_shard_count
"""

import os
import re
import subprocess
import sys
import tempfile

# (operation, pipeline): instructions per command, on x86_64.
BARS = {("get", 1): 2500, ("get", 16): 1220, ("set", 1): 2640, ("set", 16): 1330}
SLACK = 1.05
TURNS = 4000
# The most instructions that a data directory may add: per GET, and per turn of any size. A GET
# takes 10 or 11, depending on the build's register allocation. A turn also checks that the kernel
# has its block before it releases its output.
DISK_BARS = {"a GET": 12, "a turn": 210}
# The most that a user with one key pattern may cost, relative to the default user.
USER_RATIO_MAX = 1.05
# The most that a key outside the default key groups may cost, relative to a cluster without groups.
GROUPS_RATIO_MAX = 1.03


def counts(command, cases):
    """Yields the instructions in the turns of each case. Callgrind dumps one file per case."""
    words = [str(word) for case in cases for word in case]
    with tempfile.TemporaryDirectory() as folder:
        out = os.path.join(folder, "out")
        valgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={out}"]
        # Two patterns for one function: callgrind ignores one of two options with the same pattern.
        valgrind += ["--toggle-collect=*take_turns*", "--dump-after=shard_count::take_turns"]
        valgrind += [*command, str(TURNS), *words]
        subprocess.run(valgrind, capture_output=True, check=True, timeout=600)
        for number in range(1, len(cases) + 1):
            with open(f"{out}.{number}") as dump:
                yield int(re.search(r"^(?:summary|totals): (\d+)", dump.read(), re.M)[1])


def added_by_disk(program, plain):
    """Splits the added cost into per-command and per-turn, from turns of 1 and of 16 GETs."""
    cases = [("get", 1), ("get", 16)]
    with_disk = zip(cases, counts([program, "disk"], cases), strict=True)
    one, sixteen = ((count - plain[case]) / TURNS for case, count in with_disk)
    each = (sixteen - one) / 15
    return {"a GET": each, "a turn": one - each}


def exceeds(what, count, bar, slack):
    over = count > bar * slack
    print(f"{what}: {count:.0f} instructions, bar {bar}{' EXCEEDED' if over else ''}")
    return over


def main():
    program, failed = sys.argv[1], False
    plain = dict(zip(BARS, counts([program], BARS), strict=True))
    for (op, pipeline), count in plain.items():
        assert count > 0, "callgrind knows the turns by another name"
        each = count / (TURNS * pipeline)
        failed |= exceeds(f"{op} at pipeline {pipeline}", each, BARS[op, pipeline], SLACK)
    for what, count in added_by_disk(program, plain).items():
        failed |= exceeds(f"a disk adds to {what}", count, DISK_BARS[what], slack=1)
    for (op, pipeline), count in zip(BARS, counts([program, "user"], BARS), strict=True):
        assert count > plain[op, pipeline], "the commands of the user were not checked, or refused"
        commands = TURNS * pipeline
        bar = round(plain[op, pipeline] * USER_RATIO_MAX / commands)
        failed |= exceeds(f"{op} at pipeline {pipeline} as a user", count / commands, bar, slack=1)
    (count,) = counts([program, "groups"], [("get", 16)])
    bar = round(plain["get", 16] * GROUPS_RATIO_MAX / (TURNS * 16))
    failed |= exceeds("get at pipeline 16 with key groups", count / (TURNS * 16), bar, slack=1)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
