"""Seconds from the start of `piccolo dev` until it is ready: the median of five.

python3 -m tests.bench.dev [flags of piccolo dev]
"""

import argparse
import statistics
import subprocess
import time

from tests.harness import goals
from tests.harness.project import PICCOLO

STARTS = 5
SECONDS_MAX = 5
LAST_LINE = "Ctrl-C ends it."


def seconds_to_ready(command):
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dev:
        try:
            if not any(LAST_LINE in line for line in dev.stdout):
                raise SystemExit("piccolo dev ended before it was ready")
            return time.monotonic() - began
        finally:
            dev.terminate()
            dev.communicate()


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    args, flags = parser.parse_known_args()
    times = [seconds_to_ready([args.piccolo, "dev", *flags]) for _ in range(STARTS)]
    print("seconds:", *(f"{seconds:.2f}" for seconds in times))
    goals.at_most("seconds until it is ready, median", statistics.median(times), SECONDS_MAX)


if __name__ == "__main__":
    main()
