"""Changes a Valkey Cluster as its operator would: adds primaries with replicas, and moves slots."""

import contextlib
import dataclasses
import itertools
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.harness.resp import Client, Reply
from tests.harness.waiting import PATIENCE, until

SLOTS = 16384
POLL_SECONDS = 0.02
# The default of 10 takes several times as many round trips.
KEYS_PER_MIGRATE = 100


@dataclasses.dataclass(frozen=True)
class Member:
    """A running server with `cluster-enabled yes` and a `cluster-port`."""

    port: int
    ip: str = "127.0.0.1"
    password: str | None = None

    def call(self, *words: object) -> Reply:
        login = [("AUTH", self.password)] if self.password else []
        with contextlib.closing(Client(self.port, self.ip)) as client:
            return client.call_all([*login, words])[-1]

    def text(self, *words: object) -> str:
        reply = self.call(*words)
        assert isinstance(reply, bytes), reply
        return reply.decode()

    def roles(self) -> list[str]:
        """The flags of each member, as this one knows them."""
        return [line.split()[2] for line in self.text("CLUSTER", "NODES").splitlines()]

    def slot_count(self) -> int:
        [own] = (line for line in self.text("CLUSTER", "NODES").splitlines() if "myself" in line)
        # A slot that is being migrated is listed in brackets.
        ranges = (word.split("-") for word in own.split()[8:] if word[0] != "[")
        return sum(int(bounds[-1]) - int(bounds[0]) + 1 for bounds in ranges)


# A primary, and then its replicas.
Shard = Sequence[Member]


def create(shards: Sequence[Shard]) -> None:
    """Unlike `valkey-cli --cluster create`, this lets the caller choose each replica's host."""
    for number, (primary, *_) in enumerate(shards):
        first, end = (SLOTS * it // len(shards) for it in (number, number + 1))
        primary.call("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
        primary.call("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
    add(shards, [])


def add(shards: Sequence[Shard], old_members: Sequence[Member]) -> None:
    """Returns once the replicas are in sync, and all members know each other's roles."""
    members = list(old_members)
    for new in itertools.chain(*shards):
        bus_port = new.call("CONFIG", "GET", "cluster-port")
        assert isinstance(bus_port, list)
        for member in members:
            member.call("CLUSTER", "MEET", new.ip, new.port, bus_port[1])
        members.append(new)

    def count(member: Member, *flags: str) -> int:
        return sum(role.removeprefix("myself,") in flags for role in member.roles())

    _await_all(members, "met the others", lambda it: count(it, "master", "slave") == len(members))
    for primary, *replicas in shards:
        for replica in replicas:
            replica.call("CLUSTER", "REPLICATE", primary.call("CLUSTER", "MYID"))

    def is_ready(member: Member) -> bool:
        state = member.text("CLUSTER", "INFO") + member.text("INFO", "replication")
        return "cluster_state:ok" in state and "master_link_status:down" not in state

    _await_all(members, "become ready", is_ready)
    replica_count = sum("role:slave" in it.text("INFO", "replication") for it in members)
    _await_all(members, "learned the roles", lambda it: count(it, "slave") == replica_count)


def rebalance(server_program: str, member: Member, seconds_max: float) -> None:
    """Gives empty primaries their share of the slots, with the client beside that program."""
    client = Path(shutil.which(server_program) or server_program).with_name("redis-cli")
    command = [str(client), "--cluster", "rebalance", f"{member.ip}:{member.port}"]
    command += ["--cluster-use-empty-primaries", "--cluster-pipeline", str(KEYS_PER_MIGRATE)]
    with contextlib.suppress(subprocess.TimeoutExpired):
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=seconds_max)


def ask_redirects(members: Sequence[Member]) -> int:
    """How many ASK replies the members have sent."""
    text = "".join(member.text("INFO", "errorstats") for member in members)
    return sum(map(int, re.findall(r"errorstat_ASK:count=(\d+)", text)))


def _await_all(members: Sequence[Member], what: str, holds: Callable[[Member], bool]) -> None:
    if not until(PATIENCE, lambda: all(map(holds, members)), POLL_SECONDS):
        raise TimeoutError(f"a Valkey server has not {what} after {PATIENCE} s")
