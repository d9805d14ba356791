"""Counts the instructions and WAL bytes of requests to a real node, which runs under callgrind."""

import contextlib
import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.harness.nodes import Node, cluster
from tests.harness.resp import Reply
from tests.harness.waiting import PATIENCE, until

Command = Sequence[str | bytes]

SHARD = "piccolo_core::shard::"
TURN = f"{SHARD}turn::<impl {SHARD}Shard>::turn_with_siblings"
CALLGRIND = [
    "valgrind",
    "--tool=callgrind",
    "--vgdb=no",
    "--separate-recs=1",
    "--compress-strings=no",
    f"--toggle-collect={SHARD}Shard::receive_batch",
    f"--toggle-collect={TURN}",
    # Within a turn, these stop the count. They are periodic, so their share depends on the load.
    f"--toggle-collect={SHARD}turn::<impl {SHARD}Shard>::tick",
    f"--toggle-collect={SHARD}maintenance::Maintenance::continue_census",
    f"--toggle-collect={SHARD}maintenance::Maintenance::retransmit",
    f"--toggle-collect={SHARD}maintenance::defrag::Defrag::step",
    f"--toggle-collect={SHARD}maintenance::expiry::Expiry::sweep",
    # Two sections of INFO mark the start and the end of a count.
    f"--zero-before={SHARD}server_commands::info::write_cpu_section",
    f"--dump-before={SHARD}server_commands::info::write_cluster_section",
]
FLAGS = [
    # The slots of a request then exchange messages, as they do between nodes.
    "--shards=2",
    "--pin=off",
    # A write is then in the WAL's files before its reply.
    "--sync=always",
    "--scrub-bytes-per-second=0",
    "--script-time-max=60000",
    "--leader-wait=10000",
]


class Cost(NamedTuple):
    instructions: int
    logged_bytes: int


class Meter:
    """A node with one client."""

    def __init__(self, node: Node, dumps: Path) -> None:
        self.node, self.client, self.dumps = node, node.connect(), dumps
        self.last_profile = ""

    def reconnect(self) -> None:
        """Discards the connection's state and its unread replies."""
        self.client.close()
        self.client = self.node.connect()

    def measure(self, commands: Sequence[Command], keys: Sequence[str]) -> tuple[Cost, Reply]:
        """The cost of `commands`, and the last reply.

        A transaction is answered before its slots apply it. Reading its `keys` waits for that.
        """
        reads = [("TYPE", key) for key in keys]
        self.client.call_all(reads)
        assert until(PATIENCE, self._has_no_checkpoint), "a checkpoint does not end"
        before = self._segment_bytes()
        self.client.call("INFO", "cpu")
        reply = self.client.call_all(commands)[-1]
        self.client.call_all(reads)
        self.client.call("INFO", "cluster")
        logged = sum(size - before.get(path, 0) for path, size in self._segment_bytes().items())
        dumps = list(self.dumps.glob("out.*"))
        assert len(dumps) == 1, "a function in CALLGRIND was renamed or inlined"
        self.last_profile = dumps[0].read_text()
        dumps[0].unlink()
        return Cost(_instructions(self.last_profile), logged), reply

    def _has_no_checkpoint(self) -> bool:
        return "aof_rewrite_in_progress:0" in str(self.client.call("INFO", "persistence"))

    def _segment_bytes(self) -> dict[Path, int]:
        sizes = {}
        for path in self.node.folder.glob("data/*.segment"):
            with contextlib.suppress(FileNotFoundError):
                sizes[path] = path.stat().st_size
        return sizes


@contextlib.contextmanager
def metered_node(piccolo: Path) -> Iterator[Meter]:
    with tempfile.TemporaryDirectory() as folder:
        library, source = f"{folder}/no_vdso.so", Path(__file__).with_name("no_vdso.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
        inside = ["env", f"LD_PRELOAD={library}", *CALLGRIND, f"--callgrind-out-file={folder}/out"]
        with cluster(piccolo, 1, FLAGS, inside, has_disks=True) as [node]:
            yield Meter(node, Path(folder))


def costliest_functions(profile: str) -> list[tuple[int, str]]:
    """The functions with the most instructions of their own."""
    functions = (block.partition("\n") for block in profile.split("\nfn=")[1:])
    return sorted(((_own(lines), name) for name, _, lines in functions if name != TURN))[:-4:-1]


def _instructions(profile: str) -> int:
    """Omits the turn's own instructions, because periodic jobs are inlined there."""
    turns = [block.partition("\nfn=")[0] for block in profile.split(f"\nfn={TURN}\n")[1:]]
    assert turns, "a function in CALLGRIND was renamed or inlined"
    return int(profile.rpartition("totals:")[2]) - sum(map(_own, turns))


def _own(lines: str) -> int:
    """Sums a function's lines of position and cost, except those that describe a call."""
    lines = re.sub(r"^calls=.*\n.*", "", lines, flags=re.M)
    return sum(map(int, re.findall(r"^[-+*\d]+ (\d+)", lines, re.M)))
