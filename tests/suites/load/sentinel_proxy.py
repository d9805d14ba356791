"""Sentinel clients whose only Sentinel address is a round-robin proxy without health checks.

redis-py, ioredis and node-redis each push distinct numbers to a list. After a healthy period the
master loses its packets to and from the other nodes, while clients still reach it. Then it returns.

Needs root and `tests/setup`. It runs in network namespaces of its own, and measures time.

  python3 -m tests.suites.load.sentinel_proxy [--seconds 60] [--sentinel-port]
"""

import argparse
import contextlib
import ctypes
import os
import subprocess
import tempfile
import time
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.nodes import READY_SECONDS_MAX, Server, Word, running, supervised
from tests.harness.packages import require_programs
from tests.harness.project import NODE_MODULES, PICCOLO, TARGET
from tests.harness.waiting import PATIENCE, until
from tests.suites.load.sentinel_jobs import PROGRAMS, Producer, producing

CLONE_NEWNET = 0x4000_0000
HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
CLIENT_PORT, SENTINEL_PORT, PROXY_PORT = 7379, 26379, 5000
PASSWORD = "secret"
WRITES_PER_SECOND = 50
FAILOVER_SECONDS_MAX = 10
UNUSED_MAC_ADDRESS = "02:00:00:00:00:01"
PROXY_CONFIG = f"""\
listen sentinels
    bind 127.0.0.1:{PROXY_PORT}
    maxconn 100
    balance roundrobin
    timeout connect 2s
    timeout client 1h
    timeout server 1h
"""


class Machine:
    """A network namespace at the bridge."""

    def __init__(self, stack: contextlib.ExitStack, host: str) -> None:
        # The namespace exists from the first line of output until the end of the input.
        command, pipe = ["unshare", "--net", "sh", "-c", "echo; cat"], subprocess.PIPE
        owner = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
        assert owner.stdout
        assert owner.stdout.readline()
        self.host, self.inside = host, ["nsenter", "--net", f"--target={owner.pid}"]
        ip(f"link add v{host} up master bridge0 type veth peer name eth0 netns {owner.pid}")
        for line in ("link set lo up", "link set eth0 up", f"address add {host}/24 dev eth0"):
            ip(line, *self.inside)

    def is_healthy(self, piccolo: Word) -> bool:
        command = [*self.inside, piccolo, "status", "--check"]
        status = subprocess.run(command, capture_output=True, text=True, check=False)
        return status.returncode == 0 and "3 alive" in status.stdout


def ip(line: str, *inside: str) -> None:
    subprocess.run([*inside, "ip", *line.split()], check=True)


def set_cut_off(machines: list[Machine], host: str, is_cut_off: bool) -> None:
    pairs = [(a, b) for a in machines for b in machines if (a.host == host) != (b.host == host)]
    for one, other in pairs:
        change = f"replace lladdr {UNUSED_MAC_ADDRESS}" if is_cut_off else "delete"
        ip(f"neighbor {change} to {other.host} dev eth0", *one.inside)


def call(host: str, port: int, line: str) -> list[str]:
    command = ["redis-cli", "-h", host, "-p", str(port), "-a", PASSWORD, "--no-auth-warning"]
    return subprocess.check_output([*command, *line.split()], text=True, timeout=PATIENCE).split()


def named_masters() -> set[str]:
    """The hosts that one round of the proxy names; an empty string for no master."""
    line = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"
    return {"".join(call("127.0.0.1", PROXY_PORT, line)[:1]) for _ in HOSTS}


def start_servers(stack: contextlib.ExitStack, piccolo: Word, port: int) -> list[Machine]:
    """Three nodes, and a proxy for their `port`."""
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0, "a network namespace needs root"
    ip("link set lo up")
    ip("link add bridge0 up type bridge")
    ip("address add 10.0.0.9/24 dev bridge0")
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    machines = [Machine(stack, host) for host in HOSTS]
    for machine in machines:
        flags = ["--shards=2", "--pin=off", f"--host={machine.host}", f"--requirepass={PASSWORD}"]
        flags.append("--create" if machine is machines[0] else f"--join={HOSTS[0]}:7380")
        flags.append(f"--members-dir={folder / machine.host}")
        if port != CLIENT_PORT:
            flags.append(f"--sentinel-port={port}")
        node = Server(machine.host, [*machine.inside, piccolo, "serve", *flags], port, folder)
        node.start()
        stack.enter_context(supervised(node))
    assert until(READY_SECONDS_MAX, lambda: all(it.is_healthy(piccolo) for it in machines))
    config = folder / "haproxy.cfg"
    config.write_text(PROXY_CONFIG + "".join(f"    server {it} {it}:{port}\n" for it in HOSTS))
    proxy = Server("haproxy", ["haproxy", "-db", "-f", config], PROXY_PORT, folder)
    stack.enter_context(running(proxy))
    return machines


def start_clients(stack: contextlib.ExitStack) -> dict[str, Producer]:
    os.environ["NODE_PATH"] = str(NODE_MODULES)
    python = os.environ.get("PICCOLO_PYTHON", TARGET / "python/bin/python3")
    programs: dict[str, list[Word]] = {
        "redis-py": [python, PROGRAMS / "pushes.py"],
        "ioredis": ["node", PROGRAMS / "pushes.js"],
        "node-redis": ["node", PROGRAMS / "pushes.js"],
    }
    clients = {}
    for name, program in programs.items():
        command = [*program, name, str(PROXY_PORT), PASSWORD]
        clients[name] = stack.enter_context(producing(command, WRITES_PER_SECOND))
        clients[name].await_acknowledged(1)
    return clients


def check_writes(checks: Checks, host: str, name: str, client: Producer) -> None:
    acknowledged = client.acknowledged.copy()
    stored = list(map(int, call(host, CLIENT_PORT, f"LRANGE {name} 0 -1")))
    print(f"{name}: {len(acknowledged)} writes acknowledged, errors: {dict(client.errors)}")
    checks.at_most(f"{name}: repeated writes", len(stored) - len(set(stored)), 0)
    checks.at_most(f"{name}: lost writes", len(acknowledged - set(stored)), 0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--seconds", type=float, default=60, help="of the healthy period")
    parser.add_argument("--sentinel-port", action="store_true", help="instead of the client port")
    args, checks = parser.parse_args(), Checks()
    require_programs("haproxy", "ip", "node", "nsenter", "redis-cli", "unshare")
    with contextlib.ExitStack() as stack:
        port = SENTINEL_PORT if args.sentinel_port else CLIENT_PORT
        machines = start_servers(stack, args.piccolo, port)
        clients, old = start_clients(stack), min(named_masters())
        has_changed = until(args.seconds, lambda: named_masters() != {old})
        checks.holds(f"all nodes name {old} for {args.seconds:g} s", not has_changed)
        for name, client in clients.items():
            checks.at_most(f"{name}: errors", client.errors.total(), 0)
            check_writes(checks, old, name, client)

        set_cut_off(machines, old, is_cut_off=True)
        cut_at = time.monotonic()
        assert until(PATIENCE, lambda: old not in named_masters())
        print(f"a new master after {time.monotonic() - cut_at:.1f} s")
        for name, client in clients.items():
            client.await_acknowledged(len(client.acknowledged) + WRITES_PER_SECOND)
            gap = client.longest_gap_seconds
            checks.at_most(f"{name}: seconds without a write", gap, FAILOVER_SECONDS_MAX)
        codes = {call(old, CLIENT_PORT, f"INCR {key}")[0] for key in "abcd"}
        checks.holds(f"the old master answers with {codes}", codes == {"CLUSTERDOWN"})

        new = max(named_masters())
        set_cut_off(machines, old, is_cut_off=False)
        assert until(PATIENCE, lambda: all(it.is_healthy(args.piccolo) for it in machines))
        checks.holds(f"{new} stays the master", until(PATIENCE, lambda: named_masters() == {new}))
        for name, client in clients.items():
            check_writes(checks, new, name, client)
    checks.end()


if __name__ == "__main__":
    main()
