"""Servers behind three Sentinel addresses, and the changes that sentinel_jobs.py makes."""

import contextlib
import subprocess
import tempfile
from pathlib import Path

from tests.harness.nodes import (
    Redis,
    Server,
    Word,
    cluster,
    joining,
    redis_server,
    running,
    settle,
)
from tests.harness.ports import reserved_ports
from tests.harness.project import REDIS_SERVER
from tests.harness.waiting import PATIENCE, until

DATABASE = 16
# With about as short a failure detection as Piccolo's.
SENTINEL_CONFIG = """\
bind 127.0.0.1
port {port}
dir {folder}
sentinel monitor mymaster 127.0.0.1 {master} 2
sentinel down-after-milliseconds mymaster 1000
sentinel failover-timeout mymaster 5000
"""


class PiccoloNodes:
    """Three nodes, each of which also answers as a Sentinel."""

    def __init__(self, stack: contextlib.ExitStack, piccolo: Word) -> None:
        self.stack, self.piccolo = stack, piccolo
        self.nodes = stack.enter_context(cluster(piccolo, 3, ["--shards=1", "--pin=off"]))
        self.sentinels: list[Server] = list(self.nodes)

    def join(self) -> None:
        self.nodes.append(self.stack.enter_context(joining(self.nodes[0])))
        settle(self.nodes)

    def leave(self) -> None:
        """Removes the least used node of the first three."""
        node = min(self.nodes[:3], key=application_connections)
        command = [self.piccolo, "leave", f"--admin=127.0.0.1:{node.ports['admin']}"]
        subprocess.run(command, check=True, stdout=subprocess.PIPE)
        self.nodes.remove(node)
        settle(self.nodes)

    def kill(self) -> None:
        """Kills the most used node."""
        node = max(self.nodes, key=application_connections)
        if not application_connections(node):
            raise RuntimeError("the application uses no node")
        node.kill()
        self.nodes.remove(node)

    def survivor(self) -> Server:
        return self.nodes[0]


class RedisWithSentinels:
    """A master, two replicas and three Sentinels."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack = stack
        self.master = stack.enter_context(redis_server("--repl-diskless-sync-delay", "0"))
        self.replicas = [self._start_replica() for _ in range(2)]
        self.sentinels: list[Server] = [self._start_sentinel() for _ in range(3)]
        if not until(PATIENCE, lambda: all(map(knows_all_servers, self.sentinels))):
            raise TimeoutError(f"the Sentinels have not found all servers after {PATIENCE} s")

    def join(self) -> None:
        self.replicas.append(self._start_replica())

    def leave(self) -> None:
        self.replicas.pop(0).stop()

    def kill(self) -> None:
        self.master.kill()

    def survivor(self) -> Server:
        """The new master."""
        return next(server for server in self.replicas if "role:master" in reply(server, "INFO"))

    def _start_replica(self) -> Redis:
        flags = ["--replicaof", "127.0.0.1", str(self.master.port)]
        replica = self.stack.enter_context(redis_server(*flags))
        if not until(PATIENCE, lambda: "master_link_status:up" in reply(replica, "INFO")):
            raise TimeoutError(f"a replica has not synchronized after {PATIENCE} s")
        return replica

    def _start_sentinel(self) -> Redis:
        [port] = self.stack.enter_context(reserved_ports(1))
        folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        config = folder / "sentinel.conf"
        config.write_text(SENTINEL_CONFIG.format(port=port, folder=folder, master=self.master.port))
        sentinel = Redis("sentinel", [REDIS_SERVER, config, "--sentinel"], port, folder)
        return self.stack.enter_context(running(sentinel))


def reply(server: Server, *words: str) -> str:
    with contextlib.closing(server.connect()) as client:
        return repr(client.call(*words))


def application_connections(server: Server) -> int:
    clients = reply(server, "CLIENT", "LIST", "LADDR", f"127.0.0.1:{server.port}")
    return clients.count(f" db={DATABASE} ")


def knows_all_servers(sentinel: Server) -> bool:
    return "slaves=2,sentinels=3" in reply(sentinel, "INFO")
