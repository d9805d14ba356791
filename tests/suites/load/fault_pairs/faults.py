"""How each fault is injected, observed and healed."""

import abc
import contextlib
import random
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from tests.harness.preload import Control
from tests.suites.load.fault_pairs.cluster import (
    CLIENTS_ADDRESS,
    JOINER,
    LEAVER,
    REQUEST_ERRORS,
    Cluster,
    Machine,
)
from tests.suites.load.fault_pairs.workload import STORED_KEYS

# As in the configurations of deploy/.
STOP_SECONDS_MAX = 45
STEP_PAUSE_SECONDS = 0.05
SLOW_STOPPED_SECONDS = 4 * STEP_PAUSE_SECONDS
LOSS_PROBABILITY = 0.2
PACKET_BYTES_MAX = 1400
# Together they exceed the rate at which a leader offers slots to other nodes.
HOT_KEYS, HOT_ACCESSES_PER_SECOND = STORED_KEYS[:4], 4000
# Repeating a key is cheaper than repeating the command, but leaders sample commands.
ACCESSES_PER_COMMAND = 20
LOG_STATE_FULL = 2


class Fault(abc.ABC):
    """A method may raise one of `REQUEST_ERRORS` because of the other fault, and is retried."""

    # 0 for the whole cluster, and 2 for a link.
    node_count = 1
    # The node that is a member only because of this fault.
    extra_node: str | None = None
    needs_process = False
    ends_process = False

    def __init__(self, cluster: Cluster, nodes: Sequence[Machine], chance: random.Random) -> None:
        self.cluster, self.nodes, self.chance = cluster, nodes, chance

    @property
    def node(self) -> Machine:
        return self.nodes[0]

    @abc.abstractmethod
    def inject(self) -> None: ...

    @abc.abstractmethod
    def has_effect(self) -> bool: ...

    def heal(self) -> None:
        """A restart, a replaced disk, a join and a leave end by themselves."""
        return


class Crash(Fault):
    needs_process = ends_process = True

    def inject(self) -> None:
        self.node.kill()

    def has_effect(self) -> bool:
        return self.node.process.returncode == -signal.SIGKILL

    def heal(self) -> None:
        self.node.boot()


class PowerCut(Crash):
    def inject(self) -> None:
        super().inject()
        self.node.disk.cut_power()
        self.node.disk.restore_power()


class Restart(Fault):
    needs_process = ends_process = True

    def inject(self) -> None:
        self._old = self.node.process
        self._stop()
        self.node.boot()

    def _stop(self) -> None:
        if self.node.is_running():
            self._old.terminate()
            self._old.send_signal(signal.SIGCONT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                # 1 means that the node could not make its writes durable.
                self.node.should_run = self._old.wait(STOP_SECONDS_MAX) not in (0, 1)
        self.node.kill()

    def has_effect(self) -> bool:
        return self._old.poll() is not None and self.node.process is not self._old


class ReplacedDisk(Restart):
    def _stop(self) -> None:
        self.node.erase()


class Pause(Fault):
    needs_process = True

    def inject(self) -> None:
        with self.node.signal_lock:
            self.node.is_paused = True
            self.node.process.send_signal(signal.SIGSTOP)

    def has_effect(self) -> bool:
        return _is_stopped(self.node)

    def heal(self) -> None:
        self.node.is_paused = False
        self.node.process.send_signal(signal.SIGCONT)


class _Repeated(Fault):
    """A thread repeats `_step` until the healing."""

    def inject(self) -> None:
        self._healed = threading.Event()
        threading.Thread(target=self._repeat, daemon=True).start()

    def _repeat(self) -> None:
        while not self._healed.wait(STEP_PAUSE_SECONDS) and self.cluster.members():
            with contextlib.suppress(*REQUEST_ERRORS):
                self._step()

    @abc.abstractmethod
    def _step(self) -> None: ...

    def heal(self) -> None:
        self._healed.set()


class SlowNode(_Repeated):
    """The node runs for a fifth of the time, as under a CPU quota."""

    _was_stopped = False

    def _step(self) -> None:
        with self.node.signal_lock:
            if self.node.is_paused or not self.node.is_running():
                return
            process = self.node.process
            process.send_signal(signal.SIGSTOP)
            try:
                time.sleep(SLOW_STOPPED_SECONDS)
                self._was_stopped |= _is_stopped(self.node)
            finally:
                process.send_signal(signal.SIGCONT)

    def has_effect(self) -> bool:
        return self._was_stopped


class HotSlots(_Repeated):
    node_count = 0

    def _step(self) -> None:
        commands = [("EXISTS", *[key] * ACCESSES_PER_COMMAND) for key in HOT_KEYS]
        with contextlib.closing(self.cluster.contact().connect()) as client:
            client.call_all(commands * (HOT_ACCESSES_PER_SECOND // ACCESSES_PER_COMMAND))
        self._healed.wait(1)

    def has_effect(self) -> bool:
        slots = self.cluster.contact().api("cluster/activity")["hot_slots"]
        return any(it["accesses_per_second"] > HOT_ACCESSES_PER_SECOND / 10 for it in slots)


class _Preloaded(Fault):
    values: Sequence[int] = (1,)

    @abc.abstractmethod
    def _control(self) -> Control: ...

    def inject(self) -> None:
        self._control().calls = 0
        self._control().value = self.chance.choice(self.values)

    def has_effect(self) -> bool:
        return self._control().calls > 0

    def heal(self) -> None:
        self._control().value = 0


class WrongClock(_Preloaded):
    values = (-86400, -60, -3, 3, 60, 86400)

    def _control(self) -> Control:
        return self.node.preload.clock_ahead_seconds


class SlowDisk(_Preloaded):
    values = (100, 700, 3000)

    def _control(self) -> Control:
        return self.node.preload.fsync_millis_min


class HangingDisk(_Preloaded):
    def _control(self) -> Control:
        return self.node.preload.fsync_hangs


class FailingDisk(_Preloaded):
    def _control(self) -> Control:
        return self.node.preload.fsync_fails


class FullDisk(Fault):
    def inject(self) -> None:
        self.node.disk.fill()

    def has_effect(self) -> bool:
        return self.node.metrics().get("piccolo_log_state", 0) >= LOG_STATE_FULL

    def heal(self) -> None:
        self.node.disk.free()


class _DroppedPackets(Fault):
    """The receiver drops the packets, since a sender would get an error from its own firewall."""

    node_count = 2

    @abc.abstractmethod
    def _matches(self) -> list[tuple[Machine, str]]:
        """Each receiver, and the iptables match of what it drops."""

    def _change_rules(self, action: str) -> None:
        for node, match in self._matches():
            label = f"-m comment --comment fault-{id(self)}"
            node.host.run(f"iptables {action} INPUT -i eth0 {match} {label} -j DROP")

    def inject(self) -> None:
        self._change_rules("--insert")

    def has_effect(self) -> bool:
        rules = "".join(node.host.run("iptables -nvxL INPUT") for node, _ in self._matches())
        return any(int(it.split()[0]) for it in rules.splitlines() if f"fault-{id(self)}" in it)

    def heal(self) -> None:
        self._change_rules("--delete")


class OneWayLink(_DroppedPackets):
    def _matches(self) -> list[tuple[Machine, str]]:
        return [(self.nodes[1], f"-s {self.node.ip}")]


class DeadLink(OneWayLink):
    def _matches(self) -> list[tuple[Machine, str]]:
        return [*super()._matches(), (self.node, f"-s {self.nodes[1].ip}")]


class LossyLink(DeadLink):
    def _matches(self) -> list[tuple[Machine, str]]:
        sample = f"-m statistic --mode random --probability {LOSS_PROBABILITY}"
        return [(node, f"{match} {sample}") for node, match in super()._matches()]


class LargePackets(_DroppedPackets):
    """The node receives no large packet from any peer, as with a wrong MTU."""

    node_count = 1

    def _matches(self) -> list[tuple[Machine, str]]:
        return [(self.node, f"! -s {CLIENTS_ADDRESS} -m length ! --length 0:{PACKET_BYTES_MAX}")]


class FullMemory(Fault):
    needs_process = True

    def inject(self) -> None:
        self._process = self.node.process
        self.node.call("CONFIG", "SET", "maxmemory", "1mb")

    def has_effect(self) -> bool:
        metrics = self.node.metrics()
        # A joining node stops accepting replicas shortly below its limit.
        return (
            0 < metrics["piccolo_memory_limit_bytes"] * 0.8 < metrics["piccolo_memory_used_bytes"]
        )

    def heal(self) -> None:
        if self._process.poll() is None:
            self.node.call("CONFIG", "SET", "maxmemory", 0)


class Join(Fault):
    node_count, extra_node = 0, JOINER

    def inject(self) -> None:
        self.cluster.machines[JOINER].boot()

    def has_effect(self) -> bool:
        return self.cluster.lists(self.cluster.machines[JOINER])


class Leave(Fault):
    node_count, extra_node = 0, LEAVER

    def inject(self) -> None:
        self.cluster.machines[LEAVER].api("node/leave", "POST")
        self.cluster.machines[LEAVER].is_leaving = True

    def has_effect(self) -> bool:
        leaver = self.cluster.machines[LEAVER]
        return not self.cluster.lists(leaver) or bool(leaver.api("node").get("departure"))


class PausedRebalancing(Fault):
    node_count = 0

    def inject(self) -> None:
        self._contact = self.cluster.contact()
        self._contact.api("cluster/moves/pause", "POST")

    def has_effect(self) -> bool:
        return self._contact.metrics()["piccolo_migration_paused"] == 1

    def heal(self) -> None:
        self._contact.api("cluster/moves/resume", "POST")


FAULTS: dict[str, type[Fault]] = {
    "crash": Crash,
    "power-cut": PowerCut,
    "restart": Restart,
    "pause": Pause,
    "slow-node": SlowNode,
    "wrong-clock": WrongClock,
    "full-disk": FullDisk,
    "failing-disk": FailingDisk,
    "slow-disk": SlowDisk,
    "hanging-disk": HangingDisk,
    "replaced-disk": ReplacedDisk,
    "dead-link": DeadLink,
    "one-way-link": OneWayLink,
    "lossy-link": LossyLink,
    "large-packets": LargePackets,
    "full-memory": FullMemory,
    "join": Join,
    "leave": Leave,
    "paused-rebalancing": PausedRebalancing,
    "hot-slots": HotSlots,
}


def _is_stopped(node: Machine) -> bool:
    return "State:\tT" in Path(f"/proc/{node.process.pid}/status").read_text()
