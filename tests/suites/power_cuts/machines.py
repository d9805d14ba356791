"""Nodes that each have their own disk, and the failures of several of them at once."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.harness.nodes import PORT_FLAGS, Node, settle, supervised
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.suites.power_cuts.disks import Disk, mounted

FLAGS = ("--shards=1", "--pin=off", "--move-steps-per-second=0", "--move-slots-max=1024")


class Machine(Node):
    """A node whose command line is the same at every start, as under a service manager."""

    def __init__(self, flags: Sequence[str], ports: Sequence[int], disk: Disk) -> None:
        self.flags, self.disk, self.directory = flags, disk, disk.path / "data"
        program = [str(PICCOLO), "serve", *FLAGS, *flags, f"--data-dir={self.directory}"]
        super().__init__(disk.path.name, program, ports, disk.path.parent)

    def boot(self) -> None:
        self._spawn(self.command)

    def has_replayed(self) -> bool:
        try:
            return self.is_ready() or self.metrics().get("piccolo_log_read_ratio") == 1
        except OSError:
            return False


@contextlib.contextmanager
def machines(count: int, *flags: str, program: str = str(PICCOLO)) -> Iterator[list[Machine]]:
    """A settled cluster."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        nodes = []
        for number in range(count):
            ports = stack.enter_context(reserved_ports(len(PORT_FLAGS)))
            nodes.append(Machine(flags, ports, stack.enter_context(mounted(folder / f"n{number}"))))
        seeds = ",".join(f"127.0.0.1:{node.ports['peer']}" for node in nodes)
        for node in nodes:
            node.command[0] = program
            node.command += [f"--join={seeds}", f"--expect={count}"]
            node.boot()
            stack.enter_context(supervised(node))
        settle(nodes)
        yield nodes


@contextlib.contextmanager
def newcomer(seed: Machine, name: str) -> Iterator[Machine]:
    """One more node with the flags of `seed`. It has only just been started."""
    with reserved_ports(len(PORT_FLAGS)) as ports, mounted(seed.folder / name) as disk:
        node = Machine(seed.flags, ports, disk)
        node.command.append(f"--join=127.0.0.1:{seed.ports['peer']}")
        node.boot()
        with supervised(node):
            yield node


def boot(nodes: Sequence[Machine]) -> None:
    for node in nodes:
        node.boot()


def kill(nodes: Sequence[Machine]) -> None:
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.process.wait()


def cut_power(nodes: Sequence[Machine]) -> None:
    """Leaves the nodes down, with only what had reached their devices."""
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.disk.cut_power()
    for node in nodes:
        node.process.wait()
        node.disk.restore_power()
