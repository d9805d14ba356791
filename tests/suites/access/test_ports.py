"""Every listener and route is listed here, and gives no key away without the right secret."""

import base64
import contextlib
import http.client
import os
import re
import socket
import subprocess
from pathlib import Path

import pytest

from tests.harness.ports import reserved_ports
from tests.harness.project import CERIALIZER, ROOT
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE
from tests.suites.access.clusters import PASSWORD, command, login, started
from tests.suites.rest.gateway import Gateway

KEY, VALUE = "secret-key", "secret-value"
TOKEN, MONITORING_TOKEN = "t" * 16, "m" * 16
MONITORED = {"/metrics", "/v1/cluster/prometheus-sd"}

ADMIN_OPEN = {"/", "/identity"}
ADMIN_READS = MONITORED | {
    *("/livez", "/readyz", "/servez", "/version", "/v1/node", "/v1/node/slowlog", "/v1/cluster"),
    *(f"/v1/cluster/{it}" for it in ("activity", "departure", "events", "forecast", "health")),
    *(f"/v1/cluster/{it}" for it in ("members", "moves", "recovery", "ring", "ring/locate")),
    *(f"/v1/cluster/{it}" for it in ("settings", "slots")),
}
ADMIN_CHANGES = {
    *("/v1/node/leave", "/v1/node/leave/cancel"),
    *(f"/v1/cluster/{it}" for it in ("leave", "leave/cancel", "members/", "recover")),
    *(f"/v1/cluster/{it}" for it in ("moves/pause", "moves/resume")),
    *(f"/v1/cluster/{it}" for it in ("settings/set", "settings/unset")),
}

# By the variants of `Route`.
GATEWAY_OPEN = {
    "Live": "/livez",
    "Ready": "/readyz",
    "OpenApi": "/openapi.json",
    "ShortOpenApi": "/openapi-short.json",
    "Docs": "/docs",
}
GATEWAY_CLOSED = {
    "Kv": f"/v1/kv/{KEY}",
    "Keys": "/v1/keys",
    "Members": "/v1/cluster/members",
    "Discovery": "/v1/cluster/prometheus-sd",
    "Metrics": "/metrics",
    "Batch": "/v1/batch",
    "Bulk": "/v1/bulk",
    "Watch": "/v1/watch",
    "Root": "/",
    "Command": "/v1/db/0",
    "Pipeline": "/pipeline",
    "Transaction": "/multi-exec",
    "Channels": "/v1/channels?channel=c",
    "Channel": "/v1/channels/c",
    "Hash": f"/v1/hash/{KEY}",
    "List": f"/v1/list/{KEY}",
    "Set": f"/v1/set/{KEY}",
    "SortedSet": f"/v1/zset/{KEY}",
    "Document": f"/v1/json/{KEY}",
    "UpstashChannels": "/subscribe/c",
    "UpstashPatterns": "/psubscribe/c",
    "None": f"/get/{KEY}",
}


def basic(text):
    return {"Authorization": "Basic " + base64.b64encode(text.encode()).decode()}


def bearer(text):
    return {"Authorization": f"Bearer {text}"}


WRONG_SECRETS = [{}, bearer("w" * 16), basic("default:wrong"), basic(":"), basic("nobody:x")]


@contextlib.contextmanager
def guarded(*flags):
    """A node with a password and one key, which must be unchanged after the block."""
    with started(1, f"--requirepass={PASSWORD}", *flags) as [node]:
        owner = login(node, PASSWORD)
        owner.call_all([("SET", KEY, VALUE), ("ACL", "SETUSER", "shop", "on", ">hush", "+get")])
        yield node
        assert owner.call_all([("GET", KEY), ("DBSIZE",)]) == [VALUE.encode(), b"1"]


def status_of(port, method, path, headers):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, PATIENCE)) as link:
        link.request(method, path, headers=headers)
        answer = link.getresponse()
        body = answer.read().decode()
    assert VALUE not in body and (KEY not in body or KEY in path), f"{method} {path}: {body}"
    return answer.status


def change(node, path, headers):
    method, path = ("DELETE", f"{path}n0") if path.endswith("/") else ("POST", path)
    return status_of(node.ports["admin"], method, f"{path}?name=maxmemory&value=1mb", headers)


def listening_ports(pid):
    sockets = {os.readlink(path) for path in Path(f"/proc/{pid}/fd").iterdir()}
    ports = set()
    for table, state in (("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")):
        rows = (line.split() for line in Path("/proc/net", table).read_text().splitlines()[1:])
        own = [row for row in rows if row[3] == state and f"socket:[{row[9]}]" in sockets]
        ports |= {int(row[1].split(":")[1], 16) for row in own}
    return ports


def test_every_route_is_listed():
    folders = (ROOT / "engine/src/admin", ROOT / "engine/admin-api/src")
    files = [path for folder in folders for path in folder.glob("*.rs") if path.stem != "tests"]
    code = "".join(path.read_text().split("#[cfg(test)]")[0] for path in files)
    assert set(re.findall(r'"(/[\w/-]*)"', code)) == ADMIN_OPEN | ADMIN_READS | ADMIN_CHANGES
    routes = (ROOT / "cerializer/src/http/route.rs").read_text().split("enum Route {")[1]
    variants = re.findall(r"(?m)^    (\w+),$", routes.split("\n}")[0])
    assert sorted(variants) == sorted(GATEWAY_OPEN | GATEWAY_CLOSED)


def test_no_listener_of_a_node_serves_keys_without_the_password(tmp_path):
    path = tmp_path / "socket"
    with (
        reserved_ports(1) as [sentinel],
        guarded(f"--sentinel-port={sentinel}", f"--unixsocket={path}") as node,
    ):
        # The peer port is tried in test_secrets.py, and the admin port below.
        assert listening_ports(node.process.pid) == {*node.ports.values(), sentinel}
        for port in (node.port, node.ports["cluster-client"], sentinel):
            client = Client(port)
            for words in (("GET", KEY), ("AUTH", "wrong"), ("DEL", KEY), ("KEYS", "*")):
                with pytest.raises(Refused):
                    client.call(*words)
        with socket.socket(socket.AF_UNIX) as unix:
            unix.connect(str(path))
            unix.sendall(f"DEL {KEY}\r\n".encode())
            assert unix.recv(7) == b"-NOAUTH"
        # A gateway uses the Cap'n Proto protocol of the client port.
        for flags in ([], ["--node-password=wrong"]):
            with Gateway(node, *flags, token=TOKEN, awaited="/livez") as rest:
                assert status_of(rest.port, "GET", f"/v1/kv/{KEY}", bearer(TOKEN)) >= 500


def test_without_a_token_the_admin_port_changes_nothing_without_the_password(tmp_path):
    with guarded() as node:
        for headers in WRONG_SECRETS:
            assert {change(node, path, headers) for path in ADMIN_CHANGES} == {401}
            for path in ADMIN_OPEN | ADMIN_READS:
                status_of(node.ports["admin"], "GET", path, headers)
        assert {change(node, path, basic("shop:hush")) for path in ADMIN_CHANGES} == {403}

        assert "PICCOLO_REQUIREPASS" in command(node, "moves", "pause").stderr
        assert command(node, "moves", "pause", PICCOLO_REQUIREPASS=PASSWORD).returncode == 0
        (tmp_path / "password").write_text(f"{PASSWORD}\r\n")
        (tmp_path / "node.toml").write_text(f"requirepass-file = '{tmp_path}/password'")
        assert command(node, "moves", "resume", "--config", tmp_path / "node.toml").returncode == 0
        login(node, PASSWORD).call("ACL", "SETUSER", "shop", "+config|set")
        as_shop = {"PICCOLO_REQUIREPASS": "hush", "PICCOLO_ADMIN_USER": "shop"}
        assert command(node, "config", "set", "timeout", "900", **as_shop).returncode == 0


def test_the_admin_port_needs_its_token_and_the_one_for_monitoring_reads_two_routes(tmp_path):
    (tmp_path / "admin").write_text(TOKEN)
    (tmp_path / "monitoring").write_text(MONITORING_TOKEN)
    tokens = [f"--{name}-token={tmp_path / name}" for name in ("admin", "monitoring")]
    # The harness waits for the probes.
    with guarded(*tokens, "--admin-open-probes") as node:
        port, probes = node.ports["admin"], {"/livez", "/readyz", "/servez", "/metrics"}
        for headers in [*WRONG_SECRETS, basic(f"default:{PASSWORD}")]:
            assert {change(node, path, headers) for path in ADMIN_CHANGES} == {401}
            assert {status_of(port, "GET", it, headers) for it in ADMIN_READS - probes} == {401}
        monitor = bearer(MONITORING_TOKEN)
        assert {change(node, path, monitor) for path in ADMIN_CHANGES} == {403}
        served = {it for it in ADMIN_READS if status_of(port, "GET", it, monitor) != 403}
        assert served == MONITORED | probes


def test_the_gateway_needs_its_token_and_the_one_for_monitoring_reads_two_routes():
    flags = [f"--node-password={PASSWORD}", f"--monitoring-token={MONITORING_TOKEN}"]
    with guarded() as node, Gateway(node, *flags, token=TOKEN) as rest:
        for path in GATEWAY_CLOSED.values():
            methods = ("GET", "PUT", "POST", "PATCH", "DELETE")[path == "/" :]
            for method in methods:
                assert {status_of(rest.port, method, path, it) for it in WRONG_SECRETS} == {401}
                is_read = status_of(rest.port, method, path, bearer(MONITORING_TOKEN)) == 200
                assert is_read == (path in MONITORED and method == "GET"), f"{method} {path}"
        assert {status_of(rest.port, "GET", path, {}) for path in GATEWAY_OPEN.values()} == {200}
        assert listening_ports(rest.process.pid) == {rest.port}


@pytest.mark.parametrize("flags", [[], ["--users=allow"]])
def test_a_gateway_with_the_password_needs_a_login_of_its_own(flags):
    line = [CERIALIZER, "--node-password=x", *flags]
    done = subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 2 and "--token" in done.stderr


def test_a_gateway_without_a_token_serves_no_page_of_another_site():
    with started(1) as [node], Gateway(node) as rest:
        node.connect().call("SET", KEY, VALUE)
        embedded = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "image"}
        assert status_of(rest.port, "GET", f"/v1/kv/{KEY}", embedded) == 403


def test_the_admin_port_needs_the_password_from_its_first_request():
    with started(1, f"--requirepass={PASSWORD}") as [node]:
        for _ in range(6):
            node.kill()
            node.start()
            status = None
            while status is None:
                assert node.process.poll() is None
                with contextlib.suppress(ConnectionError):
                    status = change(node, "/v1/cluster/settings/set", {})
            assert status == 401
