"""TLS versions, suites and version 1 certificates, against OpenSSL."""

import contextlib
import ssl
import subprocess
from pathlib import Path

import pytest

from tests.harness.nodes import Server, cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Client
from tests.suites.administration.servers import logs, started
from tests.suites.power_cuts.machines import FLAGS

RSA_SUITES = {
    f"ECDHE-RSA-{it}" for it in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
}
LISTS = [
    "DEFAULT:!MEDIUM",
    "DEFAULT@SECLEVEL=2",
    "HIGH:!aNULL:!MD5:!RSA:!SHA256:!SHA",
    "EECDH+AESGCM:EDH+AESGCM:AES256+EECDH:AES256+EDH",
    "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES256-GCM-SHA384:DHE-RSA-AES128-GCM-SHA256",
    "ALL, -AES, AES128, +CHACHA20 @STRENGTH",
    "!AES128:TLSv1.2+FIPS",
    "AES128:DEFAULT",
    "ALL:!aes128:!DEFAULT",
    "kEECDH+aRSA+CHACHA20:ECDHE+SHA384:RSA+AESGCM",
]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("certificates")
    # From OpenSSL 3.2 on, version 1 needs a flag.
    script = """openssl req -x509 -newkey rsa:2048 -nodes -keyout key -subj /CN=a -out v3 \
        -addext subjectAltName=IP:127.0.0.1
        new='-key key -subj /CN=b -CA v3 -CAkey key -out v1 -config /dev/null'
        openssl req -x509v1 $new || openssl req -x509 $new"""
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
    return folder


def serving(folder: Path, *options: str) -> contextlib.AbstractContextManager[Server]:
    files = ["--tls-cert-file v3", "--tls-key-file key", "--tls-ca-cert-file v3"]
    return started(folder, "--port 0", "--save ''", *files, *options, port_option="--tls-port")


def negotiate(folder: Path, port: int, tls_1_2_suite: str = "", cert: str = "v3") -> str | None:
    """The suite of a connection that the server answers."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(folder / "v3")
    context.load_cert_chain(folder / cert, folder / "key")
    if tls_1_2_suite:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(tls_1_2_suite)
    try:
        with contextlib.closing(Client(port, tls=context)) as client:
            client.call("PING")
            assert isinstance(client.socket, ssl.SSLSocket)
            return (client.socket.cipher() or [None])[0]
    except OSError:
        return None


@pytest.mark.parametrize("ciphers", LISTS)
def test_a_cipher_list_selects_what_it_does_in_openssl(folder: Path, ciphers: str) -> None:
    expected = subprocess.check_output(["openssl", "ciphers", ciphers], text=True).strip()
    with serving(folder, "--tls-ciphers", ciphers) as server:
        assert logs(server)
        served = {it for it in RSA_SUITES if negotiate(folder, server.port, it)}
        assert served == RSA_SUITES & set(expected.split(":"))


def test_tls_1_3_can_be_turned_off(folder: Path) -> None:
    with serving(folder, "--tls-protocols", "TLSv1.1 tlsv1.2") as server:
        assert logs(server)
        assert negotiate(folder, server.port) in RSA_SUITES


def test_the_flags_restrict_a_cluster(folder: Path) -> None:
    suite = "TLS_CHACHA20_POLY1305_SHA256"
    flags = [f"--tls-cert={folder}/v3", f"--tls-key={folder}/key", f"--tls-ca={folder}/v3"]
    flags += ["--tls-protocols=TLSv1.3", f"--tls-ciphersuites=TLS_AES_128_CCM_SHA256:{suite}"]
    with cluster(PICCOLO, 2, [*FLAGS, *flags]) as [node, _]:
        assert negotiate(folder, node.port) == suite
        for port in node.ports.values():
            command = ["openssl", "s_client", "-tls1_2", f"127.0.0.1:{port}"]
            result = subprocess.run(command, input="", capture_output=True, text=True, check=False)
            assert "Cipher is (NONE)" in result.stdout


@pytest.mark.parametrize(
    "option",
    [
        "tls-protocols TLSv1.1",
        "tls-protocols 'TLSv1.3 TLS1.2'",
        "tls-ciphersuites HIGH",
        "tls-ciphers AES256-SHA",
        "tls-ciphers !+:-:\u00e9",
        "tls-ciphers DEFAULT@SECLEVEL=4",
    ],
)
def test_an_unusable_list_prevents_the_start(folder: Path, option: str) -> None:
    with serving(folder, f"--{option}") as server:
        assert not logs(server)
        assert f"{option.split(maxsplit=1)[0]}: " in server.log.read_text()


def test_version_1_is_served_but_refused_from_a_client(folder: Path) -> None:
    with serving(folder, "--tls-cert-file v1") as server:
        assert logs(server)
        assert negotiate(folder, server.port)
        assert not negotiate(folder, server.port, cert="v1")
        assert logs(server, "the peer's certificate is X.509 version 1")
