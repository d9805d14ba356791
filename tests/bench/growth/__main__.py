"""Checks that no command's cost grows faster than cases.py allows.

Runs each case at a size and at ten times that size, within one slot and across slots, and compares
the instructions and the bytes in the WAL. Each command that takes keys needs a case. The commands
on all keys must do no work for each slot, whether alone, in MULTI or in a script.
"""

import argparse
import functools
import re
import sys
from collections.abc import Iterator
from typing import Any

from tests.bench.growth.cases import GROUPS, SWEEPS, WITHOUT_CASE, Group, Order
from tests.bench.growth.meter import Cost, costliest_functions, metered_node
from tests.bench.growth.requests import Mode, Requests
from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused

CASES = [(group, case) for group in GROUPS for case in group.cases.splitlines() if case]
SIZE_FACTOR = 10
# Room for a logarithmic factor.
GROWTH_MAX = {Order.CONSTANT: 1.5, Order.LINEAR: 3 * SIZE_FACTOR}
# Room for an element's place in its page, and for the number of turns and WAL blocks.
SLACK = Cost(instructions=30_000, logged_bytes=1000)
# Background work and amortized costs add to some counts. Real growth shows in all of them.
ATTEMPTS = 8
NOT_IN_MULTI = {"watch", "migrate"}
# SCAN takes about 250,000. A visit to each of the 16,384 slots adds about 750,000.
SWEEP_INSTRUCTIONS_MAX = 350_000


def rows_with_keys(table: Any) -> Iterator[tuple[str, list[bytes]]]:
    """The names and flags of the commands with keys, from the reply to COMMAND."""
    for name, _, flags, *_, key_specifications, subcommands in table:
        if key_specifications:
            yield name.decode(), flags
        yield from rows_with_keys(subcommands)


def row_of(case: str, rows: dict[str, list[bytes]]) -> str:
    words = case.rpartition(";")[2].lower().split()
    return words[0] if words[0] in rows else "|".join(words[:2])


def modes_of(case: str, group: Group, rows: dict[str, list[bytes]], is_full: bool) -> list[Mode]:
    row, modes = row_of(case, rows), [Mode.ONE_SLOT]
    if re.search(r"[@!]([A-Z]|\w+#)", case):
        modes.append(Mode.SLOTS)
    if case.startswith("MULTI") or row in NOT_IN_MULTI or b"no_multi" in rows[row]:
        return modes
    if group.instructions != Order.CONSTANT and Mode.SLOTS in modes and not is_full:
        return modes
    if b"noscript" in rows[row]:
        return [*modes, Mode.MULTI]
    if is_full:
        return [*modes, Mode.MULTI, Mode.SCRIPT]
    return [*modes, Mode.MULTI if group.writes else Mode.SCRIPT]


@functools.cache
def least_cost(requests: Requests, mode: Mode) -> Cost:
    """No case costs less at its smaller size, which therefore often needs no run."""
    costs = [requests.measure("TYPE !new", mode, 1)[0] for _ in range(ATTEMPTS)]
    return Cost(*map(min, *costs))


def excesses(group: Group, small: Cost, large: Cost) -> list[str]:
    orders = (group.instructions, group.logged_bytes)
    counts = zip(Cost._fields, orders, small, large, SLACK, strict=True)
    return [
        f"{name} grow from {before} to {after}, but must be {order.name.lower()}"
        for name, order, before, after, slack in counts
        if after > before * GROWTH_MAX[order] + slack
    ]


def check(requests: Requests, group: Group, case: str, mode: Mode, is_verbose: bool) -> list[str]:
    """What is wrong with a case."""
    for _ in range(ATTEMPTS):
        small = least_cost(requests, mode)
        try:
            large, reply = requests.measure(case, mode, group.size * SIZE_FACTOR)
            profile = requests.meter.last_profile
            if excesses(group, small, large):
                small, _ = requests.measure(case, mode, group.size)
        except Refused as error:
            requests.meter.reconnect()
            return [f"returns {error}"]
        if is_verbose:
            print(f"{case}, {mode.value}: {tuple(small)} {tuple(large)}", flush=True)
        if not reply or (group.writes and large.logged_bytes == 0):
            return [f"does nothing, and returns {reply!r:.40}"]
        if not (faults := excesses(group, small, large)):
            return []
    return faults + [f"  {count} in {name}" for count, name in costliest_functions(profile)]


def check_sweep(requests: Requests, case: str, mode: Mode, is_verbose: bool) -> list[str]:
    """What is wrong with a command on all keys. The database must have only a few."""
    # A transaction has a cost of its own, and a further step in each slot that it has written.
    limit = SWEEP_INSTRUCTIONS_MAX + 2 * least_cost(requests, mode).instructions
    for _ in range(ATTEMPTS):
        cost, _ = requests.measure(case, mode, 1)
        if is_verbose:
            print(f"{case}, {mode.value}: {cost.instructions} of {limit}", flush=True)
        if cost.instructions <= limit:
            return []
        if cost.instructions > 100 * limit:
            break
    return [f"takes {cost.instructions} instructions, but may take {limit}"]


def check_all(
    requests: Requests, rows: dict[str, list[bytes]], arguments: argparse.Namespace
) -> Iterator[tuple[str, Mode, list[str]]]:
    """The faults of each chosen case in each of its modes."""
    is_chosen = re.compile(arguments.pattern).search
    for case in filter(is_chosen, SWEEPS):
        for mode in (Mode.MULTI, Mode.SCRIPT, Mode.SLOTS):
            yield case, mode, check_sweep(requests, case, mode, arguments.verbose)
    for group, case in (it for it in CASES if is_chosen(it[1])):
        for mode in modes_of(case, group, rows, arguments.full):
            yield case, mode, check(requests, group, case, mode, arguments.verbose)


def main() -> None:
    parser = argparse.ArgumentParser("python3 -m tests.bench.growth", description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="run only the cases that match")
    parser.add_argument("--verbose", action="store_true", help="print all counts")
    parser.add_argument("--full", action="store_true", help="run in more kinds of transactions")
    arguments = parser.parse_args()
    passed = failed = 0
    with metered_node(PICCOLO) as meter, cluster(PICCOLO, 1, ["--shards=1"]) as [target]:
        requests = Requests(meter, target.port)
        rows = dict(rows_with_keys(meter.client.call("COMMAND")))
        for row in sorted(rows.keys() - WITHOUT_CASE - {row_of(case, rows) for _, case in CASES}):
            print(f"FAILED {row}: add a case to tests/bench/growth/cases.py")
            failed += 1
        for case, mode, faults in check_all(requests, rows, arguments):
            if faults:
                print(f"FAILED {case}, {mode.value}:", *faults, sep="\n  ", flush=True)
            passed, failed = passed + (not faults), failed + bool(faults)
    print(f"growth: {passed} passed, {failed} failed")
    sys.exit(1 if failed or not passed else 0)


if __name__ == "__main__":
    main()
