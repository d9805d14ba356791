"""Checks that transactions across slots are atomic through kills, outages, joins and an upgrade.

Three nodes with disks, and clients on all nodes. Every transfer between two accounts also records
its unique id, so the records determine the final balances. The kinds of operation are:

multi       a transfer in MULTI
declared    a transfer in a script that declares its keys
undeclared  a transfer in a script that declares no key
watch       50 clients watch one key, and then each writes it and makes a transfer. Exactly one
            wins; during faults at most one, because a failover aborts a watching transaction
move        LMOVE between two lists
read        all accounts and lists in MULTI: the sum is 0, and each element exists once

After UNKNOWN, the client looks for the transfer's id. If the id is absent, it must stay absent.

With --released the cluster starts on that program, and is upgraded node by node.

  python3 -m tests.suites.load.transactions [--sync everysec] [--kills 100] [--outages 50]
    [--joins 5]
"""

import argparse
import contextlib
import copy
import dataclasses
import itertools
import random
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.harness.checks import Checks
from tests.harness.nodes import Node, cluster, joining, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused, encode
from tests.harness.waiting import PATIENCE, until

ACCOUNTS, LISTS, ELEMENTS, WATCHERS, CLIENTS = 16, 4, 40, 50, 12
TRANSFERS = ("multi", "declared", "undeclared", "watch")
# Mean seconds between the operations of a client, and between the rounds of the watchers.
PAUSE_SECONDS, ROUND_SECONDS = 0.01, 0.2
RECONNECT_PROBABILITY = 0.02
# With `everysec`, an outage is delayed until all transactions older than this are durable.
UNSYNCED_SECONDS = 2
SHOWN_MAX = 5

# An outcome is one of these, or the code of an error. PARTIAL is an error within EXEC's array.
OK, ABORTED, PARTIAL = "ok", "aborted", "partial"
UNSENT, DISCONNECTED = "unsent", "disconnected"
UNCERTAIN = ("UNKNOWN", DISCONNECTED, PARTIAL)
EXPECTED = (OK, ABORTED, UNSENT, DISCONNECTED, "UNKNOWN", "CLUSTERDOWN", "LOADING", "BUSY")

DECLARED = """redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1])
return redis.call('HINCRBY', KEYS[3], ARGV[2], 1)"""
UNDECLARED = """redis.call('DECRBY', ARGV[1], ARGV[4]) redis.call('INCRBY', ARGV[2], ARGV[4])
return redis.call('ZINCRBY', ARGV[3], 1, ARGV[5])"""

Command = Sequence[object]


class Connection:
    """Connects to a random node when it is used, and closes after any error."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self.nodes, self.pending = nodes, 0
        self.client: Client | None = None

    def close(self) -> None:
        if self.client:
            self.client.close()
        self.client = None

    def send(self, *commands: Command) -> "Connection":
        self.pending = len(commands)
        try:
            self.client = self.client or random.choice(list(self.nodes)).connect()
            self.client.socket.sendall(b"".join(encode(*command) for command in commands))
        except ConnectionError:
            self.close()
        return self

    def receive(self) -> tuple[str, Any]:
        """The outcome, and the reply to the last command."""
        if not self.client:
            return UNSENT, None
        try:
            for _ in range(self.pending):
                is_array = self.client.file.peek(1).startswith(b"*")
                reply = self.client.reply()
            return ABORTED if is_array and reply is None else OK, reply
        except Refused as refusal:
            code = str(refusal).split("discarded because of: ")[-1].split()[0]
            outcome = PARTIAL if is_array else code
        except ConnectionError:
            outcome = DISCONNECTED
        self.close()
        return outcome, None


@dataclasses.dataclass
class Transfer:
    kind: str
    id: int
    source: str
    target: str
    amount: int
    outcome: str = DISCONNECTED
    answered_at: float = 0
    was_absent_after_unknown: bool = False


class Load:
    """A set of accounts and lists, and the outcome of every operation on them."""

    def __init__(self, name: str, nodes: Sequence[Node]) -> None:
        self.name, self.nodes, self.ids = name, nodes, itertools.count()
        self.accounts = [f"{name}:account:{number}" for number in range(ACCOUNTS)]
        self.lists = [f"{name}:list:{number}" for number in range(LISTS)]
        self.watchers = [Connection(nodes) for _ in range(WATCHERS)]
        # Lists rather than counters, because appending is atomic.
        self.transfers: list[Transfer] = []
        self.outcomes: dict[str, list[str]] = {kind: [] for kind in (*TRANSFERS, "move", "read")}
        self.winners: list[int] = []
        self.wrong_sums: list[int] = []
        self.wrong_lists: list[list[int]] = []
        # For each outage with `everysec`: the Unix time up to which all writes were durable, and
        # an id above those of all earlier transfers.
        self.unsynced_outages: list[tuple[float, int]] = []
        with contextlib.closing(nodes[0].connect()) as client:
            client.call("RPUSH", self.lists[0], *range(ELEMENTS))

    def send_transfer(self, connection: Connection, kind: str) -> Transfer:
        source, target = random.sample(self.accounts, 2)
        number, amount, ids = next(self.ids), random.randint(1, 1000), f"{self.name}:{kind}"
        if kind == "declared":
            connection.send(("EVAL", DECLARED, 3, source, target, ids, amount, number))
        elif kind == "undeclared":
            connection.send(("EVAL", UNDECLARED, 0, source, target, ids, amount, number))
        else:
            writes: list[Command] = [("DECRBY", source, amount), ("INCRBY", target, amount)]
            writes += [("INCR", f"{self.name}:watched")] if kind == "watch" else []
            connection.send(["MULTI"], *writes, ("RPUSH", ids, number), ["EXEC"])
        return Transfer(kind, number, source, target, amount)

    def receive_transfer(self, connection: Connection, transfer: Transfer) -> str:
        transfer.outcome, transfer.answered_at = connection.receive()[0], time.time()
        self.transfers.append(transfer)
        self.outcomes[transfer.kind].append(transfer.outcome)
        if transfer.outcome == "UNKNOWN":
            lookup = {"declared": "HGET", "undeclared": "ZSCORE"}.get(transfer.kind, "LPOS")
            connection.send((lookup, f"{self.name}:{transfer.kind}", transfer.id))
            transfer.was_absent_after_unknown = connection.receive() == (OK, None)
        return transfer.outcome

    def run_round(self) -> None:
        for watcher in self.watchers:
            watcher.send(("WATCH", f"{self.name}:watched"))
        watching = [watcher for watcher in self.watchers if watcher.receive()[0] == OK]
        random.shuffle(watching)
        sent = [(watcher, self.send_transfer(watcher, "watch")) for watcher in watching]
        self.winners.append([self.receive_transfer(*pair) for pair in sent].count(OK))
        random.choice(self.watchers).close()

    def run_operation(self, connection: Connection) -> None:
        kind = random.choice(["multi", "declared", "undeclared", "move", "read"])
        if kind == "move":
            connection.send(("LMOVE", *random.sample(self.lists, 2), "LEFT", "RIGHT"))
            self.outcomes[kind].append(connection.receive()[0])
        elif kind == "read":
            self.read(connection)
        else:
            self.receive_transfer(connection, self.send_transfer(connection, kind))
        # Returns clients to a node that has restarted.
        if random.random() < RECONNECT_PROBABILITY:
            connection.close()

    def read(self, connection: Connection) -> None:
        gets = [("GET", key) for key in self.accounts]
        ranges = [("LRANGE", key, 0, -1) for key in self.lists]
        outcome, replies = connection.send(["MULTI"], *gets, *ranges, ["EXEC"]).receive()
        self.outcomes["read"].append(outcome)
        if outcome == OK:
            if total := sum(int(balance or 0) for balance in replies[:ACCOUNTS]):
                self.wrong_sums.append(total)
            if wrong := miscounted(replies[ACCOUNTS:]):
                self.wrong_lists.append(wrong)

    @contextlib.contextmanager
    def running(self, seconds: float) -> Iterator[Callable[[], None]]:
        """Runs the clients. Yields a function that waits for `seconds` of load, and progress."""
        stop = threading.Event()

        def operate() -> None:
            with contextlib.closing(Connection(self.nodes)) as connection:
                while not stop.wait(random.expovariate(1 / PAUSE_SECONDS)):
                    self.run_operation(connection)

        def watch() -> None:
            while not stop.wait(random.expovariate(1 / ROUND_SECONDS)):
                self.run_round()

        def proceed() -> None:
            reads, first = self.outcomes["read"], len(self.outcomes["read"])
            time.sleep(seconds)
            any(task.done() and task.result() for task in tasks)
            # A read needs every account and list, so it also shows that no lock is left.
            if not until(PATIENCE, lambda: OK in reads[first:]):
                raise TimeoutError(f"no read succeeds for {PATIENCE} s: {Counter(reads[first:])}")

        with ThreadPoolExecutor(CLIENTS + 1) as pool:
            tasks = [pool.submit(work) for work in [watch, *[operate] * CLIENTS]]
            try:
                proceed()
                yield proceed
            finally:
                stop.set()
        for task in tasks:
            task.result()

    def may_vanish(self, transfer: Transfer) -> bool:
        return any(
            transfer.answered_at >= durable_until and transfer.id < next_id
            for durable_until, next_id in self.unsynced_outages
        )


def miscounted(lists: Sequence[Sequence[bytes]]) -> list[int]:
    """The elements that these lists do not contain exactly once."""
    counts = Counter(map(int, itertools.chain(*lists)))
    return [element for element in range(ELEMENTS) if counts[element] != 1]


def recorded_ids(call: Callable[..., Any], name: str) -> Counter[int]:
    pairs = call("HGETALL", f"{name}:declared")
    pairs += call("ZRANGE", f"{name}:undeclared", 0, -1, "WITHSCORES")
    counts = Counter(dict(zip(map(int, pairs[::2]), map(int, pairs[1::2]), strict=True)))
    for kind in ("multi", "watch"):
        counts.update(map(int, call("LRANGE", f"{name}:{kind}", 0, -1)))
    return counts


def check(load: Load, checks: Checks) -> None:
    with contextlib.closing(load.nodes[0].connect()) as client:
        call: Callable[..., Any] = client.call_patiently
        counts = recorded_ids(call, load.name)
        errors = {key: int(call("GET", key) or 0) for key in load.accounts}
        lists = [call("LRANGE", key, 0, -1) for key in load.lists]
    # Without atomicity, a transfer that was not acknowledged may be applied in part.
    for transfer in load.transfers:
        for key, sign in ((transfer.source, -1), (transfer.target, 1)):
            errors[key] -= sign * transfer.amount * counts[transfer.id]
    stored = [transfer for transfer in load.transfers if counts[transfer.id]]
    absent = [t for t in load.transfers if t.outcome == OK and not counts[t.id]]
    lost = [transfer for transfer in absent if not load.may_vanish(transfer)]
    for kind, outcomes in load.outcomes.items():
        print(f"{load.name}: {kind}: {dict(Counter(outcomes))}")
    print(f"{load.name}: rounds by their winners: {dict(Counter(load.winners))}")
    print(f"{load.name}: stored transfers: {dict(Counter(t.outcome for t in stored))}")
    print(f"{load.name}: transfers removed by an outage with everysec: {len(absent) - len(lost)}")
    seen = set(itertools.chain(*load.outcomes.values()))
    faults: dict[str, Sequence[object]] = {
        "lost transfers": lost,
        "doubled transfers": [transfer for transfer in stored if counts[transfer.id] > 1],
        "wrong balances": [(key, n) for key, n in errors.items() if n != 0],
        "lost or doubled elements": miscounted(lists),
        "refused but stored": [t for t in stored if t.outcome not in (OK, *UNCERTAIN)],
        "stored after UNKNOWN and a read": [
            t for t in stored if t.was_absent_after_unknown and not load.may_vanish(t)
        ],
        "reads with a wrong sum": load.wrong_sums,
        "reads with wrong elements": load.wrong_lists,
        "rounds with several winners": [count for count in load.winners if count > 1],
        "unexpected outcomes": sorted(seen.difference(EXPECTED)),
        "kinds without a success": [k for k, found in load.outcomes.items() if OK not in found],
    }
    for what, found in faults.items():
        shown = "".join(f" {item}" for item in found[:SHOWN_MAX])
        checks.holds(f"{load.name}: {what}: {len(found)}{shown}", not found)


def wait_for_fsync(nodes: Sequence[Node]) -> float:
    """Returns a recent Unix time, once all nodes report that their writes up to it are durable."""
    durable_until = time.time() - UNSYNCED_SECONDS

    def is_durable(node: Node) -> bool:
        with contextlib.closing(Connection([node])) as connection:
            outcome, last_save = connection.send(["LASTSAVE"]).receive()
        return outcome == OK and int(last_save) >= durable_until

    if not until(PATIENCE, lambda: all(map(is_durable, nodes))):
        raise TimeoutError(f"LASTSAVE does not advance for {PATIENCE} s")
    return durable_until


def restart(stopped: Sequence[Node], nodes: Sequence[Node]) -> None:
    for node in stopped:
        node.start(nodes[nodes.index(node) - 1])
    settle(nodes)


def upgrade(args: argparse.Namespace, nodes: list[Node], checks: Checks) -> None:
    load = Load("upgrade", nodes)
    with load.running(args.seconds) as proceed:
        for node in nodes:
            node.stop()
            node.command[0] = node.program[0] = args.piccolo
            restart([node], nodes)
            proceed()
    check(load, checks)


def join_and_leave(nodes: list[Node], proceed: Callable[[], None]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        seed = copy.copy(nodes[0])
        seed.program = [*seed.program, f"--data-dir={folder}"]
        with joining(seed) as newcomer:
            nodes.append(newcomer)
            settle(nodes)
            proceed()
            command = [seed.program[0], "leave", f"--admin=127.0.0.1:{newcomer.ports['admin']}"]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=5 * PATIENCE)
            nodes.remove(newcomer)
    settle(nodes)


def run(args: argparse.Namespace, nodes: list[Node], checks: Checks) -> None:
    load = Load("load", nodes)
    for _ in range(args.rounds):
        load.run_round()
    winners = dict(Counter(load.winners))
    checks.holds(f"rounds without faults, by their winners: {winners}", set(winners) <= {1})
    faults = ["kill"] * args.kills + ["outage"] * args.outages + ["join"] * args.joins
    random.shuffle(faults)
    with load.running(args.seconds) as proceed:
        for number, fault in enumerate(faults, 1):
            if fault == "join":
                join_and_leave(nodes, proceed)
            else:
                victims = nodes if fault == "outage" else [random.choice(nodes)]
                is_unsynced = fault == "outage" and args.sync == "everysec"
                durable_until = wait_for_fsync(nodes) if is_unsynced else None
                for node in victims:
                    node.process.kill()
                for node in victims:
                    node.process.wait()
                if durable_until is not None:
                    load.unsynced_outages.append((durable_until, next(load.ids)))
                # Half of the kills last until the other two nodes serve the accounts.
                if fault == "kill" and random.getrandbits(1):
                    proceed()
                restart(victims, nodes)
            proceed()
            if number % 10 == 0 or number == len(faults):
                print(f"faults: {dict(Counter(faults[:number]))}", flush=True)
    check(load, checks)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--released", metavar="PROGRAM", help="to upgrade from")
    parser.add_argument("--sync", choices=["always", "everysec"], default="always")
    parser.add_argument("--shards", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=100, help="of WATCH, before the faults")
    parser.add_argument("--kills", type=int, default=100, help="of one node")
    parser.add_argument("--outages", type=int, default=50, help="kills of all nodes at once")
    parser.add_argument("--joins", type=int, default=5, help="each followed by a leave")
    parser.add_argument("--seconds", type=float, default=3, help="of load between two faults")
    args, checks = parser.parse_args(), Checks()
    flags = [f"--shards={args.shards}", f"--sync={args.sync}"]
    flags += ["--pin=off", "--move-steps-per-second=0"]
    with cluster(args.released or args.piccolo, 3, flags, has_disks=True) as nodes:
        if args.released:
            upgrade(args, nodes, checks)
        run(args, nodes, checks)
    checks.end()


if __name__ == "__main__":
    main()
