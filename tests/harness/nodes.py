"""Clusters of real nodes on loopback, for as long as a tool needs them."""

import contextlib
import http.client
import os
import subprocess
import sys
import tempfile
import time

from resp import Client
from servers import free_ports

DOORS = ("client", "cluster-client", "peer", "admin")
# The default of --replicas.
COPIES = 3
# Seconds in which a cluster is ready, on a busy machine too.
READY_SECONDS_MAX = 180
# Of each node's log, when something has failed.
SHOWN_LINES_MAX = 40


@contextlib.contextmanager
def cluster(piccolo, count, flags=(), inside=()):
    """So many nodes with all slots in place. `inside` is a program that starts each of them."""
    ports = iter(free_ports(count * len(DOORS)))
    command = [*inside, piccolo, "serve", *flags]
    with tempfile.TemporaryDirectory() as folder:
        nodes = [
            Node(command, f"n{number}", {door: next(ports) for door in DOORS}, folder)
            for number in range(count)
        ]
        try:
            nodes[0].start()
            for node in nodes[1:]:
                node.start(seed=nodes[0])
            settle(nodes)
            yield nodes
        except Exception:
            for node in nodes:
                node.show_log()
            raise
        finally:
            for node in nodes:
                node.kill()


@contextlib.contextmanager
def joining(seed):
    """One more node like `seed`, which has just been started."""
    ports = dict(zip(DOORS, free_ports(len(DOORS)), strict=True))
    node = Node(seed.program, "newcomer", ports, os.path.dirname(seed.log))
    try:
        node.start(seed)
        yield node
    finally:
        node.kill()


@contextlib.contextmanager
def redis_server():
    """Process and port of one that keeps nothing, with as many databases as a node."""
    [port] = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--databases", "32"]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen([*command, "--save", ""], cwd=folder, stdout=subprocess.PIPE) as process,
    ):
        try:
            next(line for line in process.stdout if b"Ready to accept" in line)
            yield process, port
        finally:
            process.kill()


class Node:
    """One `piccolo serve`, which keeps its name and ports when it is started again."""

    def __init__(self, command, name, ports, folder):
        self.program = command
        self.command = [*command, f"--name={name}"]
        self.command += [f"--{door}=127.0.0.1:{port}" for door, port in ports.items()]
        self.name, self.ports, self.process = name, ports, None
        self.log = os.path.join(folder, f"{name}.log")

    def start(self, seed=None):
        """Joins the cluster of `seed`, or creates one."""
        entry = f"--join=127.0.0.1:{seed.ports['peer']}" if seed else "--create"
        with open(self.log, "a") as log:
            self.process = subprocess.Popen([*self.command, entry], stdout=log, stderr=log)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def connect(self):
        return Client(self.ports["client"])

    def admin(self, path):
        """Status and body of a GET at the admin door."""
        door = http.client.HTTPConnection("127.0.0.1", self.ports["admin"], timeout=10)
        with contextlib.closing(door):
            door.request("GET", path)
            answer = door.getresponse()
            return answer.status, answer.read().decode()

    def metrics(self):
        """Each series by its name with its labels."""
        lines = self.admin("/metrics")[1].splitlines()
        series = (line.rsplit(" ", 1) for line in lines if line and line[0] != "#")
        return {name: float(value) for name, value in series}

    def is_ready(self):
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has ended with status {self.process.returncode}")
        try:
            return self.admin("/readyz")[0] == 200
        except OSError:
            return False

    def show_log(self):
        if self.process:
            with open(self.log) as log:
                for line in log.readlines()[-SHOWN_LINES_MAX:]:
                    print(f"{self.name}: {line}", end="", file=sys.stderr)


def settle(nodes):
    """Waits until each leads what it should, and no slot moves or lacks a copy that it can have."""
    unsettled = ["moving", "waiting"] + (["short_of_copies"] if len(nodes) >= COPIES else [])

    def is_settled(node):
        if not node.is_ready():
            return False
        metrics = node.metrics()
        return not any(metrics[f"piccolo_slots_{state}"] for state in unsettled)

    if not until(READY_SECONDS_MAX, lambda: all(map(is_settled, nodes))):
        raise TimeoutError(f"the nodes are not ready after {READY_SECONDS_MAX} s")


def until(seconds, condition):
    """Whether it came true in that time."""
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True
