"""Unmodified clients on three nodes and a gateway that accept only TLS.

Each client runs against servers that ask for no certificate, and against servers that require one.
Needs `tests/setup --full`.

  python3 -m tests.compat.tls_clients
"""

import json
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from secrets import token_hex
from urllib.request import ProxyHandler, build_opener

from tests.harness.certificates import issue, make_authority
from tests.harness.checks import Checks
from tests.harness.nodes import Node, Server, Word, cluster, running
from tests.harness.packages import require_programs
from tests.harness.ports import reserved_ports
from tests.harness.project import CERIALIZER, LOADGEN, NODE_MODULES, PICCOLO, ROOT, TARGET
from tests.harness.waiting import PATIENCE, until

CLIENTS = ROOT / "tests/compat/clients"
PORT_BY_MODE = {"single": "client", "cluster": "cluster-client"}
LIBRARIES: dict[str, list[Word]] = {
    "redis-py": [TARGET / "python/bin/python3", CLIENTS / "tls/with_redis_py.py"],
    "ioredis": ["node", CLIENTS / "tls/with_node.js", "ioredis"],
    "node-redis": ["node", CLIENTS / "tls/with_node.js", "node-redis"],
    "phpredis": ["php", CLIENTS / "tls/with_phpredis.php"],
}


class ClientFailed(Exception):
    pass


@dataclass
class Setup:
    """The servers, and whether clients present a certificate."""

    nodes: list[Node]
    gateway: Server
    has_certificate: bool

    def files(self, ca: str, cert: str, key: str) -> dict[str, str]:
        """The client's files in the current folder, under the given names."""
        own = {cert: "client.crt", key: "client.key"}
        return {ca: "ca.crt", **(own if self.has_certificate else {})}

    def flags(self) -> list[str]:
        return [word for pair in self.files("--cacert", "--cert", "--key").items() for word in pair]

    def port(self, mode: str) -> str:
        return str(self.nodes[0].ports[PORT_BY_MODE[mode]])

    def run(self, *command: Word, **variables: str) -> str:
        variables |= self.files("CA", "CERT", "KEY") | {"NODE_PATH": str(NODE_MODULES)}
        done = subprocess.run(
            command, env=os.environ | variables, capture_output=True, text=True, timeout=PATIENCE
        )
        if done.returncode:
            raise ClientFailed(f"exit code {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout.strip()


def library(name: str, mode: str, setup: Setup) -> None:
    setup.run(*LIBRARIES[name], MODE=mode, PORT=setup.port(mode))


def redis_cli(mode: str, setup: Setup) -> None:
    command = ["redis-cli", "--tls", *setup.flags(), "-p", setup.port(mode)]
    command += ["-c"] if mode == "cluster" else []
    for key in [token_hex() for _ in range(10)]:
        setup.run(*command, "SET", key, key)
        assert setup.run(*command, "GET", key) == key


def sidekiq(setup: Setup) -> None:
    producer, consumer, _ = (f"rediss://localhost:{node.port}" for node in setup.nodes)
    example = CLIENTS / "messaging/with_sidekiq.rb"
    setup.run("ruby", example, PRODUCER_URL=producer, CONSUMER_URL=consumer)


def curl(setup: Setup, port: int, path: str, *flags: str) -> str:
    url = f"https://localhost:{port}{path}"
    return setup.run("curl", "-sSf", "--noproxy", "*", *setup.flags(), *flags, url)


def curl_admin(setup: Setup) -> None:
    members = curl(setup, setup.nodes[0].ports["admin"], "/v1/cluster/members")
    assert len(json.loads(members)) == len(setup.nodes)


def curl_rest(version: str, setup: Setup) -> None:
    request = partial(curl, setup, setup.gateway.port, "/v1/kv/key", f"--http{version}")
    value = token_hex()
    request("-XPUT", "-d", value)
    assert request("-w", " %{http_version}") == f"{value} {version}"


def loadgen_rest(setup: Setup) -> None:
    target = f"https://localhost:{setup.gateway.port}"
    user = ("ACL", "SETUSER", "ann", "on", ">secret", "~*", "+@all")
    setup.run(
        "redis-cli",
        "--tls",
        *replace(setup, has_certificate=True).flags(),
        "-p",
        setup.port("single"),
        *user,
    )
    load = ("--user=ann", "-asecret", "-c2", "--keys=20", "-n200")
    setup.run(LOADGEN, "run", target, *setup.flags(), *load)


def prometheus(setup: Setup) -> None:
    """Scrapes the gateway, and the nodes that it discovers."""
    tls = {"tls_config": setup.files("ca_file", "cert_file", "key_file")}
    url = f"https://localhost:{setup.nodes[0].ports['admin']}/v1/cluster/prometheus-sd"
    job = {
        "job_name": "all",
        "scheme": "https",
        "scrape_interval": "3s",
        **tls,
        "http_sd_configs": [{"url": url, **tls}],
        "static_configs": [{"targets": [f"localhost:{setup.gateway.port}"]}],
    }
    Path("prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    with reserved_ports(1) as [port]:
        command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=series"]
        command.append(f"--web.listen-address=127.0.0.1:{port}")
        with running(Server("prometheus", command, port, Path.cwd())):
            assert until(PATIENCE, lambda: count_targets_up(port) == len(setup.nodes) + 1)


def count_targets_up(port: int) -> int:
    try:
        reply = build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}/api/v1/targets")
    except OSError:
        return 0
    return sum(target["health"] == "up" for target in json.load(reply)["data"]["activeTargets"])


def clients() -> Iterator[tuple[str, Callable[[Setup], None]]]:
    for mode in PORT_BY_MODE:
        yield f"redis-cli, {mode}", partial(redis_cli, mode)
        for name in LIBRARIES:
            yield f"{name}, {mode}", partial(library, name, mode)
    yield "Sidekiq", sidekiq
    yield "curl, admin port", curl_admin
    for version in ("1.1", "2"):
        yield f"curl, REST over HTTP/{version}", partial(curl_rest, version)
    yield "loadgen, REST", loadgen_rest
    yield "Prometheus", prometheus


@contextmanager
def servers(require_certificates: bool) -> Iterator[Setup]:
    flags = ["--tls-cert=node.crt", "--tls-key=node.key", "--tls-ca=ca.crt"]
    flags.append(f"--tls-auth-clients={'yes' if require_certificates else 'no'}")
    with (
        cluster(PICCOLO, 3, [*flags, "--shards=1", "--pin=off"]) as nodes,
        reserved_ports(1) as [port],
    ):
        flags += [f"--listen=127.0.0.1:{port}", f"--nodes=localhost:{nodes[0].port}"]
        with running(Server("cerializer", [CERIALIZER, *flags], port, Path.cwd())) as gateway:
            yield Setup(nodes, gateway, require_certificates)


def failure_of(client: Callable[[Setup], None], setup: Setup) -> str:
    try:
        client(setup)
    except ClientFailed as failure:
        return f": {failure}"
    return ""


def check_clients(setup: Setup, checks: Checks) -> None:
    how = "with a certificate" if setup.has_certificate else "without a certificate"
    for name, client in clients():
        failure = failure_of(client, setup)
        checks.holds(f"{name}, {how}{failure}", not failure)
        # Prometheus and the worker of Sidekiq would retry forever.
        if setup.has_certificate and client not in (prometheus, sidekiq):
            refusal = failure_of(client, replace(setup, has_certificate=False))
            checks.holds(f"{name}, is refused without it", refusal)


def main() -> None:
    require_programs("redis-cli", "node", "php", "sidekiq", "curl", "prometheus", "openssl")
    checks = Checks()
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        make_authority(Path(folder))
        issue(Path(folder), "node", ["DNS:localhost", "IP:127.0.0.1"])
        issue(Path(folder), "client")
        for require_certificates in (False, True):
            with servers(require_certificates) as setup:
                check_clients(setup, checks)
    checks.end()


if __name__ == "__main__":
    main()
