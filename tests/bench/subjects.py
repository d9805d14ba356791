"""The servers that several benchmarks measure, and the loads that they share."""

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from typing import Any

from tests.harness.nodes import Node, Server, Word, cluster, redis_server
from tests.harness.project import LOADGEN, ROOT

ONE_SHARD = ("--shards=1", "--pin=off")
SPREAD_FLAG = "--leader-placement=spread"


@contextlib.contextmanager
def one_shard(piccolo: Word, *flags: str) -> Iterator[Node]:
    """One node with one shard, comparable to the single thread of redis-server."""
    with cluster(piccolo, 1, [*ONE_SHARD, *flags]) as [node]:
        yield node


@contextlib.contextmanager
def node_or_redis(args: argparse.Namespace) -> Iterator[Server]:
    """redis-server if `args.redis`, or else one node of `args.piccolo` with `args.shards`."""
    if args.redis:
        with redis_server() as redis:
            yield redis
    else:
        with cluster(args.piccolo, 1, ["--replicas=1", f"--shards={args.shards}"]) as [node]:
            yield node


def load_keys(server: Server, keys: int) -> None:
    """Writes each key that `redis-benchmark -r KEYS` uses once, with a value of 100 bytes."""
    command = [str(LOADGEN), "load", f"127.0.0.1:{server.port}", f"--keys={keys}", "--pipeline=16"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def run_peers(servers: Mapping[str, Server], *flags: str) -> list[dict[str, Any]]:
    """Runs peers.py on running servers, and returns its raw results."""
    with tempfile.NamedTemporaryFile("r") as raw:
        command = [sys.executable, "-m", "tests.bench.peers", f"--json={raw.name}", *flags]
        for name, server in servers.items():
            command.append(f"--attach={name}@{server.port}={server.process.pid}")
        subprocess.run(command, check=True, cwd=ROOT, stdout=sys.stderr)
        return [json.loads(line) for line in raw]
