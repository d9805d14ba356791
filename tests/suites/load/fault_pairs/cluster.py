"""A cluster with users and TLS, in which each node has its own network namespace and disk."""

import contextlib
import http.client
import json
import secrets
import shutil
import ssl
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness.certificates import issue, make_authority
from tests.harness.namespaces import HostedNode, NetworkNamespace
from tests.harness.nodes import PORT_FLAGS, READY_SECONDS_MAX
from tests.harness.preload import Preload
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused, Reply
from tests.harness.waiting import until
from tests.suites.power_cuts.disks import Disk, mounted

SUBNET = "10.98.0"
CLIENTS_ADDRESS = f"{SUBNET}.254"
PORT = 7379
PASSWORD = "fault-pairs"
USERS = f"""user default off
user operator on >{PASSWORD} ~* &* +@all
user verify on >{PASSWORD} ~verify:* +@all -@dangerous
"""
# Nodes that are members only during a pair with a join or a leave.
JOINER, LEAVER = "joiner", "leaver"
ZONES = "abc"
# A poll costs TLS handshakes.
POLL_SECONDS_MAX = 0.5
REQUEST_ERRORS = (OSError, Refused, http.client.HTTPException)


def eventually(seconds: float, condition: Callable[[], object]) -> bool:
    """Like `until`, but a request that fails counts as false."""

    def holds() -> object:
        with contextlib.suppress(*REQUEST_ERRORS):
            return condition()
        return False

    return until(seconds, holds, POLL_SECONDS_MAX)


def require(what: str, condition: Callable[[], object]) -> None:
    if not eventually(READY_SECONDS_MAX, condition):
        raise TimeoutError(f"waited {READY_SECONDS_MAX} s for {what}")


def member_names(count: int) -> list[str]:
    return [f"n{number}" for number in range(count)]


class Machine(HostedNode):
    def __init__(self, flags: Sequence[str], host: NetworkNamespace, disk: Disk) -> None:
        self.disk, self.directory = disk, disk.path / "data"
        self.preload = Preload(disk.path.with_suffix(".so"), clock_of=PICCOLO)
        program = [*self.preload.prefix, str(PICCOLO), "serve", *flags]
        program.append(f"--data-dir={self.directory}")
        super().__init__(disk.path.name, program, host, PORT, disk.path.parent)
        self._tls = ssl.create_default_context(cafile=self._flag("--tls-ca"))
        self.should_run = self.is_paused = self.is_leaving = False
        # Keeps the SIGCONT of a slow node from ending a pause.
        self.signal_lock = threading.Lock()
        self.unexpected_exits: list[int] = []
        self.may_fail_to_start = False

    def boot(self, *flags: str) -> None:
        self._spawn([*self.command, *flags])
        self.should_run, self.may_fail_to_start = True, bool(self.preload.fsync_fails.value)

    def is_running(self) -> bool:
        return self.should_run and self.process.poll() is None

    def kill(self) -> None:
        if self.is_running():
            super().kill()
        elif self.should_run:
            code = self.process.returncode
            if code not in (0, 1, 2) or not (self.is_leaving or self.may_fail_to_start):
                self.unexpected_exits.append(code)
        self.should_run = self.is_paused = False

    def restart_if_exited(self) -> None:
        if self.should_run and not self.is_running():
            self.kill()
            self.boot()

    def erase(self) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def connect(self) -> Client:
        """Connects within the node's namespace, which avoids the clients' bandwidth limit."""
        self._fail_if_paused()
        with self.host.entered(), contextlib.ExitStack() as on_error:
            client = Client(self.port, self.ip, self._tls)
            on_error.callback(client.close)
            client.call("AUTH", "operator", PASSWORD)
            on_error.pop_all()
        return client

    def call(self, *words: object) -> Reply:
        with contextlib.closing(self.connect()) as client:
            return client.call(*words)

    def admin(self, path: str, method: str = "GET") -> tuple[int, str]:
        self._fail_if_paused()
        return super().admin(path, method)

    def admin_login(self) -> str:
        return f"operator:{PASSWORD}"

    def api(self, path: str, method: str = "GET") -> Any:
        status, body = self.admin(f"/v1/{path}", method)
        if status not in (200, 202):
            raise Refused(f"{self.name}: {path}: {status} {body}")
        return json.loads(body or "null")

    def problem(self) -> str | None:
        """Why the node is not ready, or does not report OK."""
        try:
            health = self.api("cluster/health")
            if health["state"] != "OK":
                return f"{health['state']}: " + "; ".join(it["text"] for it in health["findings"])
            status, reason = self.admin("/readyz")
        except REQUEST_ERRORS as error:
            return str(error)
        return None if status == 200 else reason

    def _fail_if_paused(self) -> None:
        if self.is_paused:
            raise ConnectionError(f"{self.name} is paused")


@dataclass
class Cluster:
    folder: Path
    clients: NetworkNamespace
    machines: dict[str, Machine]

    def members(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.should_run]

    def contact(self) -> Machine:
        """A permanent member that can answer; if possible the last one, which never restarts."""
        for machine in reversed(self.members()):
            if machine.name in (JOINER, LEAVER):
                continue
            if machine.is_running() and not machine.is_paused:
                return machine
        raise ConnectionError("no member runs")

    def lists(self, machine: Machine) -> bool:
        members = self.contact().api("cluster/members")
        return any(it["name"] == machine.name and it["state"] != "left" for it in members)

    def await_ok(self) -> None:
        if not eventually(READY_SECONDS_MAX, lambda: not any(map(Machine.problem, self.members()))):
            raise TimeoutError(f"the cluster is not OK after {READY_SECONDS_MAX} s")
        for machine in self.members():
            machine.may_fail_to_start = False

    def decommission(self, machine: Machine) -> None:
        """Repeats the request, since a node that restarts forgets it."""

        def has_left() -> bool:
            if not self.lists(machine):
                return not machine.is_running()
            machine.restart_if_exited()
            machine.api("node/leave", "POST")
            return False

        machine.is_leaving = True
        require(f"{machine.name} to leave", has_left)
        machine.erase()
        machine.is_leaving = False


@contextlib.contextmanager
def started_cluster(folder: Path, count: int, settings: Sequence[str]) -> Iterator[Cluster]:
    """A cluster that is OK. More than three nodes are spread over zones."""
    names = [*member_names(count), JOINER, LEAVER]
    addresses = [f"{SUBNET}.{1 + number}" for number in range(len(names))]
    seeds = ",".join(f"{it}:{PORT + PORT_FLAGS.index('peer')}" for it in addresses[:count])
    flags = [*settings, "--pin=off", f"--join={seeds}"]
    flags += _write_credentials(folder, addresses)
    with contextlib.ExitStack() as stack:
        clients = stack.enter_context(contextlib.closing(NetworkNamespace(CLIENTS_ADDRESS)))
        clients.run("ip link add switch up type bridge")
        clients.run(f"ip address add {CLIENTS_ADDRESS}/24 dev switch")
        cluster = Cluster(folder, clients, {})
        for number, (name, address) in enumerate(zip(names, addresses, strict=True)):
            host = stack.enter_context(contextlib.closing(NetworkNamespace(address)))
            clients.run(f"ip link add name {name} type veth peer name eth0 netns {host.path}")
            clients.run(f"ip link set dev {name} up master switch")
            host.run(f"ip address add {address}/24 dev eth0")
            host.run("ip link set eth0 up")
            zone = [f"--zone={ZONES[number % len(ZONES)]}"] if count > len(ZONES) else []
            machine = Machine([*flags, *zone], host, stack.enter_context(mounted(folder / name)))
            stack.callback(machine.kill)
            cluster.machines[name] = machine
        for name in names[:count]:
            cluster.machines[name].boot(f"--expect={count}")
        cluster.await_ok()
        yield cluster


def _write_credentials(folder: Path, addresses: Sequence[str]) -> list[str]:
    """Returns the flags that name the files."""
    make_authority(folder)
    issue(folder, "node", [f"IP:{address}" for address in ("127.0.0.1", *addresses)])
    for name, text in (("users.acl", USERS), ("cluster.key", secrets.token_hex(16))):
        (folder / name).touch(0o600)
        (folder / name).write_text(text)
    files = {"tls-ca": "ca.crt", "tls-cert": "node.crt", "tls-key": "node.key"}
    files |= {"aclfile": "users.acl", "cluster-key": "cluster.key"}
    return [f"--{flag}={folder / name}" for flag, name in files.items()]
