"""The Compose files, run by Docker Compose on Podman."""

from collections.abc import Iterator

import pytest
import redis

from tests.harness.project import ROOT
from tests.suites.containers import image, sandbox
from tests.suites.containers.data import PASSWORD, client_options, credentials, has_keys, write_keys
from tests.suites.containers.sandbox import attempt, shell, succeeds, wait

SOCKET = "unix:///run/podman.sock"
PORTS = {"db1": 7379, "db2": 7389, "db3": 7399}
STATUS = "podman exec piccolo-db1-1 piccolo status --check"


@pytest.fixture(scope="module")
def podman() -> None:
    sandbox.start(f"podman system service --time 0 {SOCKET}")
    wait("Podman", lambda: succeeds(f"podman --url {SOCKET} version"))
    for service in PORTS:
        shell(f"podman tag {image.NAME} docker.io/library/piccolo-{service}")


@pytest.fixture(autouse=True)
def project(podman: None, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(ROOT / "deploy/container")
    monkeypatch.setenv("DOCKER_HOST", SOCKET)
    monkeypatch.setenv("PICCOLO_REQUIREPASS", PASSWORD)
    yield
    print(attempt("docker-compose logs --tail 30").stdout)
    shell("docker-compose down --volumes --timeout 1")


def up() -> None:
    shell("docker-compose up --detach --no-build --pull never")
    # Without systemd, Podman runs a health check only on request.
    checks = [f"podman healthcheck run piccolo-{service}-1" for service in PORTS]
    wait("a healthy cluster", lambda: succeeds(";".join([STATUS, *checks])))


@pytest.mark.parametrize("has_tls", [False, True], ids=["clear", "tls"])
def test_the_keys_survive_new_containers(monkeypatch: pytest.MonkeyPatch, has_tls: bool) -> None:
    folder = credentials("IP:127.0.0.1")
    if has_tls:
        monkeypatch.setenv("SECRETS_DIR", str(folder))
        monkeypatch.setenv("COMPOSE_FILE", "compose.yaml:compose.tls.yaml")
    options = client_options(PASSWORD, folder / "ca.crt" if has_tls else None)
    up()
    write_keys(redis.Redis("127.0.0.1", 7379, **options))
    for command in (STATUS, "docker-compose logs db1"):
        assert ("unprotected: " in shell(command)) != has_tls

    for command in (*(f"rm --stop --force {service}" for service in PORTS), "down"):
        shell(f"docker-compose {command}")
        up()
        assert all(has_keys(redis.Redis("127.0.0.1", port, **options)) for port in PORTS.values())


def test_sentinel_clients_on_the_host_get_a_published_port(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COMPOSE_FILE", "compose.yaml:compose.host.yaml")
    up()
    published = [("127.0.0.1", port) for port in PORTS.values()]
    sentinel = redis.Sentinel(published, sentinel_kwargs=client_options(PASSWORD, None))
    assert sentinel.discover_master("mymaster") in published
