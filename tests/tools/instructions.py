#!/usr/bin/env python3
"""Instructions per command of the sans-IO shard, held against a bar.

Runs engine/benches/driven/shard_count.rs under callgrind, which counts the turns alone: bytes in to
bytes out, parsing, slot, table, reply. The count does not depend on what else the machine does. A
count more than 5 % above its bar fails: then either mend the change, or raise the bar in the commit
that says what the instructions are spent on.

usage: instructions.py PATH_TO_shard_count
"""
import os
import re
import subprocess
import sys
import tempfile

# (operation, pipeline): instructions per command, on x86_64.
BARS = {("get", 1): 2500, ("get", 16): 1220, ("set", 1): 2670, ("set", 16): 1380}
SLACK = 1.05
TURNS = 4000


def counts(program, cases):
    """Instructions in the turns of each case: callgrind begins another file after each."""
    words = [str(word) for case in cases for word in case]
    with tempfile.TemporaryDirectory() as folder:
        out = os.path.join(folder, "out")
        subprocess.run(
            ["valgrind", "--tool=callgrind", f"--callgrind-out-file={out}",
             # Two patterns for one function: of two options with the same one, callgrind takes one.
             "--toggle-collect=*take_turns*", "--dump-after=shard_count::take_turns",
             program, str(TURNS), *words],
            capture_output=True, check=True, timeout=600)
        for number in range(1, len(cases) + 1):
            with open(f"{out}.{number}") as dump:
                yield int(re.search(r"^(?:summary|totals): (\d+)", dump.read(), re.M)[1])


def main():
    failed = False
    for (op, pipeline), count in zip(BARS, counts(sys.argv[1], BARS), strict=True):
        assert count > 0, "callgrind knows the turns by another name"
        bar, each = BARS[op, pipeline], count / (TURNS * pipeline)
        over = each > bar * SLACK
        failed |= over
        print(f"{op} pipeline {pipeline}: {each:.0f} instructions a command,"
              f" bar {bar}{' EXCEEDED' if over else ''}")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
