"""`piccolo init`, and the certificates that nodes issue with its authority."""

import contextlib
import hashlib
import os
import ssl
import subprocess
from pathlib import Path

import pytest

from tests.harness.nodes import PORT_FLAGS, Node, supervised
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.resp import Client
from tests.harness.waiting import PATIENCE, until
from tests.suites.access.clusters import COMMON_FLAGS, command, counting, first_finding, started

LIFETIME_SECONDS = 10


def piccolo(*words):
    return subprocess.run([PICCOLO, *words], capture_output=True, text=True, timeout=PATIENCE)


@pytest.fixture
def folder(tmp_path):
    assert piccolo("init", tmp_path / "shop", "db.example.com").returncode == 0
    return tmp_path / "shop"


def texts(folder):
    return {path: path.read_text() for path in folder.rglob("*") if path.is_file()}


@contextlib.contextmanager
def nodes_with(folder, *flags_of_each):
    """Nodes with TLS, which have only just been started."""
    with contextlib.ExitStack() as stack:
        nodes = []
        for number, flags in enumerate(flags_of_each):
            ports = stack.enter_context(reserved_ports(len(PORT_FLAGS)))
            program = [PICCOLO, "serve", *COMMON_FLAGS, f"--tls-ca={folder}/ca.crt"]
            node = Node(f"n{number}", [*program, *flags(ports)], ports, folder.parent)
            node.start(*nodes[:1])
            nodes.append(stack.enter_context(supervised(node)))
        yield nodes


def status(folder, node):
    return command(node, "status", f"--tls-ca={folder}/ca.crt").stdout


def test_init_writes_a_private_folder_once(folder):
    before = texts(folder)
    again = piccolo("init", folder, "other.example.com")
    assert again.returncode != 0 and "use its files" in again.stderr
    assert texts(folder) == before
    assert not [path for path in [folder, *folder.rglob("*")] if path.stat().st_mode & 0o077]


def test_each_role_has_only_its_own_secrets(folder):
    def holders(secret):
        return {path.parent.name for path, text in texts(folder).items() if secret.strip() in text}

    for name in ("password", "cluster.key", "admin.token", "ca.key"):
        assert holders((folder / "node" / name).read_text()) == {"node"}
    assert holders((folder / "gateway.token").read_text()) == {"shop", "gateway"}
    monitoring = (folder / "node/monitoring.token").read_text()
    assert holders(monitoring) == {"node", "gateway", "prometheus"}
    backup = (folder / "backup/piccolo-backup.env").read_text().split("backup:")[1].split("@")[0]
    assert holders(backup) == {"backup"}


def test_a_certificate_is_renewed_before_it_ends_and_no_client_gets_an_error(folder):
    def flags(_):
        return [f"--tls-ca-key={folder}/node/ca.key", f"--tls-lifetime={LIFETIME_SECONDS}"]

    context = ssl.create_default_context(cafile=folder / "ca.crt")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    certificates = set()
    with nodes_with(folder, flags, flags, flags) as nodes:
        assert until(PATIENCE, lambda: status(folder, nodes[0]).startswith("OK: all is well"))

        def has_outlived_first_certificate():
            with contextlib.closing(Client(nodes[1].port, tls=context)) as client:
                client.call("SET", "k", "v")
                certificates.add(hashlib.sha256(client.socket.getpeercert(True)).digest())
            return len(certificates) > 4

        with counting(Client(nodes[0].port, tls=context)):
            assert until(PATIENCE, has_outlived_first_certificate)
            # Its new links need the renewed certificates of the others.
            nodes[2].stop()
            nodes[2].start(nodes[0])
            assert until(PATIENCE, lambda: status(folder, nodes[2]).startswith("OK: all is well"))


def test_status_names_a_node_whose_certificate_lacks_its_name_until_it_is_replaced(folder):
    authority = [f"--tls-ca={folder}/ca.crt", f"--tls-ca-key={folder}/node/ca.key"]
    name, given = os.uname().nodename, Path(folder, "given.pem")
    given.write_text(piccolo("certificate", *authority).stdout)

    def announcing(ports):
        return [f"--tls-cert={given}", f"--advertise-client={name}:{ports[0]}"]

    with nodes_with(folder, lambda _: authority[1:], announcing) as [old, new]:
        assert until(PATIENCE, lambda: "n1 announces a name" in status(folder, old).split("\n")[0])
        assert f"announces the name {name}" in new.log.read_text()
        given.write_text(piccolo("certificate", name, *authority).stdout)
        assert until(PATIENCE, lambda: "announces" not in status(folder, old))


def test_a_key_of_another_authority_is_refused(folder):
    piccolo("init", folder.parent / "other", "db1")
    flags = [f"--tls-ca={folder}/ca.crt", f"--tls-ca-key={folder.parent}/other/node/ca.key"]
    done = piccolo("serve", "--create", "--print-config", *flags)
    assert done.returncode == 2 and "does not match any certificate" in done.stderr


def test_status_warns_when_the_last_seed_has_left():
    with started(2, "--replicas=1") as [seed, other]:
        assert "--join" not in first_finding(other)
        assert command(seed, "leave", "--wait", "120").returncode == 0
        assert until(PATIENCE, lambda: "no address in the --join of n1" in first_finding(other))
