"""What the Python libraries share. queues.py describes the arguments, input and output."""

import os
import sys
from collections.abc import Callable

CHAINS, URLS = int(sys.argv[1]), sys.argv[2:]


def perform(number: int, enqueue: Callable[[int], object]) -> None:
    if has_next := os.path.exists("running"):
        enqueue(number + CHAINS)
    with open("runs", "a") as runs:
        runs.write(f"{number} {os.getpid()} {'more' if has_next else 'last'}\n")


def start_workers(work: Callable[[str], object]) -> None:
    for url in URLS:
        if os.fork() == 0:
            work(url)
            sys.exit("a worker has stopped")


def produce(enqueue: Callable[[int], object]) -> None:
    for line in sys.stdin:
        enqueue(int(line))
