"""HTTPS, HTTP/2, and TLS to the nodes."""

import os
import socket
import ssl
import subprocess

import pytest

from tests.harness.examples import run
from tests.harness.project import ROOT
from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.events import brief, watching
from tests.suites.rest.gateway import MIB, Gateway, cluster

EXPIRY = "tls_certificate_expiry_timestamp_seconds"


def self_signed(path, days=1):
    """Writes a key and a certificate that names localhost, but no IP address, to one file."""
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -"
    command += f" -days {days} -subj /CN=test -addext subjectAltName=DNS:localhost"
    path.write_bytes(subprocess.run(command.split(), capture_output=True, check=True).stdout)
    return path


@pytest.fixture
def pem(tmp_path):
    return self_signed(tmp_path / "server.pem")


def https(node, pem, *flags):
    """A gateway with HTTPS in front of clear-text nodes."""
    tls = ssl.create_default_context(cafile=pem)
    tls.load_cert_chain(pem)
    flags += (f"--nodes=redis://127.0.0.1:{node.port}", f"--tls-cert={pem}")
    return Gateway(None, *flags, tls=tls, log=pem.with_name("log"))


def is_logged(rest, text):
    return until(PATIENCE, lambda: text in rest.log.read_text())


def test_all_kinds_of_connections_reach_nodes_that_are_advertised_by_address(pem):
    files, value = [f"--tls-cert={pem}", f"--tls-ca={pem}"], os.urandom(3 * MIB)
    flags = [*files, "--replicas=1", "--tls-mode=prefer", "--tls-auth-clients=yes"]
    tls, log = ssl.create_default_context(cafile=pem), pem.with_name("log")
    with cluster(2, *flags) as [node, _]:
        with (
            Gateway(None, *files, f"--nodes=localhost:{node.port}", tls=tls, log=log) as rest,
            watching(rest) as changes,
            watching(rest, "/v1/channels?name=c") as messages,
        ):
            for key in "abcd":
                rest.put(key, value)
                assert rest.get(key).body == value
                assert brief(next(changes)) == ("put", key, len(value))
            text = "m" * MIB
            assert (
                rest.ask("POST", "/pipeline", [["ECHO", text]] * 4).json == [{"result": text}] * 4
            )
            rest.ask("POST", "/v1/channels/c", text)
            assert next(messages).data["message"] == text
            assert "TLS:" not in log.read_text()
        for cause, flags in {
            "not for 127.0.0.1": [f"--nodes=127.0.0.1:{node.port}", files[1]],
            "requires a client certificate": [f"--nodes=localhost:{node.port}", files[1]],
            "--tls-ca": [f"--nodes=rediss://localhost:{node.port}"],
        }.items():
            with Gateway(None, *flags, awaited="/livez", log=log) as rest:
                assert is_logged(rest, cause) and rest.get("a").status == 503


def test_clear_text_is_served_only_if_the_mode_allows_it(node, pem):
    for mode, text in (("require", b"use https://"), ("prefer", b'"live"')):
        with https(node, pem, f"--tls-mode={mode}") as rest:
            rest.tls = None
            assert text in rest.ask("GET", "/livez").body


def test_a_client_without_a_certificate_or_with_a_stalled_handshake_is_dropped(node, pem):
    with https(
        node, pem, f"--tls-ca={pem}", "--tls-auth-clients=yes", "--first-byte-timeout=1"
    ) as rest:
        rest.tls = ssl.create_default_context(cafile=pem)
        assert not rest.is_up() and is_logged(rest, "presented no certificate")
        with socket.create_connection(("127.0.0.1", rest.port), PATIENCE) as stalled:
            stalled.sendall(b"\x16\x03\x01")
            assert stalled.recv(1) == b""


def test_a_certificate_is_replaced_while_a_stream_stays_open(node, pem):
    with https(node, pem) as rest, watching(rest) as changes:
        expiry = rest.metric(EXPIRY)
        pem.write_text("broken")
        assert until(PATIENCE, lambda: rest.metric("tls_reload_failed"))
        rest.tls = ssl.create_default_context(cafile=self_signed(pem, days=3))
        assert until(PATIENCE, rest.is_up)
        assert rest.metric(EXPIRY) > expiry + 86400
        rest.put("k", "v")
        assert brief(next(changes)) == ("put", "k", "v")


HTTP2_CASES = {
    "semantics": [],
    "uploadsThatWaitForAPermit": ["--bodies-max=1"],
    "abortedUpload": [],
    "stalledStreams": ["--body-timeout=1", "--bodies-max=3"],
    "streamLimit": ["--connections-max=4"],
    "idleConnection": ["--idle-timeout=1"],
    "shutdown": [],
    "browser": [],
}


@pytest.mark.parametrize("case", HTTP2_CASES)
def test_http2(node, pem, case, monkeypatch):
    with https(node, pem, *HTTP2_CASES[case]) as rest:
        monkeypatch.setenv("ARGUMENTS", f"{case} {rest.url} {pem} {rest.process.pid}")
        done = run("js", (ROOT / "tests/suites/rest/http2.mjs").read_text(), pem.parent)
        assert done.returncode == 0, done.stderr
        if case == "shutdown":
            assert rest.process.wait(PATIENCE) == 0 and "did not drain" not in rest.log.read_text()
