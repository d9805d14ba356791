"""CPU of GET and SET over TLS, and memory per idle TLS connection, beside redis-server.

One shard, 50 connections of redis-benchmark, values of 100 bytes. Both servers have the same ECDSA
certificate, and use TLS 1.3 with AES-128-GCM. The goals are for Valkey 9.1 in PICCOLO_REDIS_SERVER.

  python3 -m tests.bench.tls [--rounds 5] [--keys 1000000]
"""

import argparse
import contextlib
import itertools
import socket
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.bench import samples
from tests.bench.subjects import load_keys, one_shard
from tests.harness import goals
from tests.harness.nodes import Server, redis_server
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.resp import encode
from tests.harness.usage import microseconds, resident

# By pipeline: the share of --calls in one measurement, and the goal.
PIPELINES = {1: (0.15, 0.9), 16: (1, 0.6)}
IDLE_BYTES_GOAL = 16 << 10
# What a connection writes and reads before it is idle. The largest value bypasses the buffers.
VALUE_BYTES = (100, 4000, 12_000, 300_000)
# These connections pay for what a server allocates only once.
WARMUP_CONNECTIONS = 100


def make_certificate(folder: Path) -> Path:
    """A file with a self-signed certificate and its key."""
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -"
    command += " -subj /CN=bench -addext subjectAltName=IP:127.0.0.1"
    pem = folder / "server.pem"
    pem.write_bytes(subprocess.run(command.split(), check=True, capture_output=True).stdout)
    return pem


@contextlib.contextmanager
def both_servers(piccolo: str, pem: Path) -> Iterator[dict[str, tuple[Server, int]]]:
    """Each server with its TLS port. Both also accept clear text, for the harness."""
    ours = ["--replicas=1", f"--tls-cert={pem}", f"--tls-ca={pem}", "--tls-mode=prefer"]
    theirs = ["--tls-cert-file", str(pem), "--tls-key-file", str(pem), "--tls-auth-clients", "no"]
    theirs += ["--tls-ciphersuites", "TLS_AES_128_GCM_SHA256"]
    with (
        reserved_ports(1) as [port],
        one_shard(piccolo, *ours) as node,
        redis_server("--tls-port", str(port), *theirs) as redis,
    ):
        yield {"piccolo": (node, node.port), "redis": (redis, port)}


def measure_cpu(args: argparse.Namespace, pem: Path) -> None:
    with both_servers(args.piccolo, pem) as servers:
        for server, _ in servers.values():
            load_keys(server, args.keys)
        for pipeline, command in itertools.product(PIPELINES, ("GET", "SET")):
            share, goal = PIPELINES[pipeline]
            workload = f"{command}, pipeline {pipeline}"
            load = f"--tls --cacert {pem} -t {command} -P {pipeline} -r {args.keys} -d 100"
            rounds: dict[str, list[dict[str, float]]] = {name: [] for name in servers}
            for _, (name, (server, port)) in itertools.product(range(args.rounds), servers.items()):
                cpu_us = microseconds(server, int(args.calls * share), f"-p {port} {load}")
                samples.record(workload, name, cpu_us=cpu_us)
                rounds[name].append({"cpu_us": cpu_us})
            ratios = samples.print_ratios(workload, rounds["piccolo"], rounds["redis"])
            goals.at_most(workload, ratios["cpu_us"], goal)


def used_connection(context: ssl.SSLContext, port: int, value: bytes) -> ssl.SSLSocket:
    plain = socket.create_connection(("127.0.0.1", port))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection = context.wrap_socket(plain, server_hostname="127.0.0.1")
    connection.sendall(encode("SET", "k", value) + encode("GET", "k"))
    expected = b"+OK\r\n$%d\r\n%s\r\n" % (len(value), value)
    with connection.makefile("rb") as replies:
        assert replies.read(len(expected)) == expected
    return connection


def idle_bytes(server: Server, port: int, pem: Path, value: bytes, connections: int) -> float:
    context = ssl.create_default_context(cafile=pem)
    with contextlib.ExitStack() as stack:
        sizes = []
        for count in (WARMUP_CONNECTIONS, connections):
            for _ in range(count):
                stack.enter_context(used_connection(context, port, value))
            sizes.append(resident(server))
        return (sizes[1] - sizes[0]) / connections


def measure_memory(args: argparse.Namespace, pem: Path) -> None:
    for size in args.sizes:
        workload, found = f"after a value of {size:,} bytes", {}
        # New servers, so that no freed memory is reused.
        with both_servers(args.piccolo, pem) as servers:
            for name, (server, port) in servers.items():
                found[name] = idle_bytes(server, port, pem, b"v" * size, args.connections)
                samples.record(workload, name, resident_bytes=found[name])
        what = f"bytes per idle connection {workload}, beside {found['redis']:.0f}"
        goals.at_most(what, round(found["piccolo"]), IDLE_BYTES_GOAL)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--calls", type=int, default=600_000, help="per round at pipeline 16")
    parser.add_argument("--connections", type=int, default=800, help="idle ones")
    parser.add_argument("--sizes", type=int, nargs="+", default=VALUE_BYTES, help="of their values")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        pem = make_certificate(Path(folder))
        measure_cpu(args, pem)
        measure_memory(args, pem)


if __name__ == "__main__":
    main()
