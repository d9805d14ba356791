"""The image with the arguments of `piccolo`, and in place of Redis' image."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.harness.nodes import redis_server
from tests.harness.project import VERSION
from tests.suites.containers import image
from tests.suites.containers.data import PASSWORD, has_keys, write_keys
from tests.suites.containers.sandbox import attempt, shell, wait

RUN = "podman --log-level error run --rm --network none"
PROTECTED = f"--requirepass {PASSWORD}"


@pytest.fixture(autouse=True)
def container() -> Iterator[None]:
    yield
    print(attempt("podman logs redis 2>&1").stdout)
    shell("podman rm --force --ignore --time 0 redis; podman volume prune --force")


def start(command: str = "", flags: str = "", password: str | None = None) -> redis.Redis:
    """Returns a client that is on another host, as the container sees it."""
    shell(f"podman run --detach --replace --name redis {flags} {image.NAME} {command}")

    def is_ready() -> bool:
        assert shell("podman inspect --format {{.State.Running}} redis") == "true"
        return "Ready to accept connections" in shell("podman logs redis 2>&1")

    wait("the server", is_ready)
    address = shell("podman inspect --format {{.NetworkSettings.IPAddress}} redis")
    return redis.Redis(address, password=password, decode_responses=True, retry=None)


def test_the_default_command_passes_health_checks_and_refuses_other_hosts() -> None:
    client = start()
    for name in ("redis-cli", "valkey-cli"):
        assert shell(f"podman exec redis {name} ping") == "PONG"
    with pytest.raises(redis.RedisError, match="DENIED"):
        client.ping()


def test_other_hosts_need_no_password_without_protected_mode() -> None:
    assert start("--protected-mode no").ping()


@pytest.mark.parametrize(
    ("command", "flags"),
    [
        (f"redis-server --save 60 1 {PROTECTED}", ""),
        ("valkey-server", f"--env VALKEY_EXTRA_FLAGS='{PROTECTED}'"),
        (f"--appendonly yes {PROTECTED}", "--user 1000:1000 --read-only"),
        ("/etc/redis.conf", ""),
        ("sh -c 'cat /etc/redis.conf >own.conf && exec redis-server own.conf'", ""),
        (PROTECTED, "--entrypoint redis-server"),
    ],
)
def test_a_command_for_redis_keeps_keys_in_data(tmp_path: Path, command: str, flags: str) -> None:
    (tmp_path / "redis.conf").write_text(f"requirepass {PASSWORD}\n")
    flags += f" --volume data:/data --volume {tmp_path}/redis.conf:/etc/redis.conf:ro"
    write_keys(start(command, flags, PASSWORD))
    shell("podman stop redis")
    assert shell("podman wait redis") == "0"
    assert has_keys(start(command, flags, PASSWORD))


def test_a_volume_of_redis_opens_as_the_user_that_the_error_names(tmp_path: Path) -> None:
    with redis_server("--dir", str(tmp_path)) as server:
        client = redis.Redis("127.0.0.1", server.port)
        write_keys(client)
        client.save()
    shell(f"cd {tmp_path}; chown -R 999:999 .; chmod 755 .; chmod 600 dump.rdb")
    volume = f"--volume {tmp_path}:/data"
    refused = attempt(f"{RUN} --timeout 60 {volume} {image.NAME}")
    assert refused.returncode in (1, 2)
    assert refused.stderr.count('user: "999:999"') == 1
    assert has_keys(start(PROTECTED, f"{volume} --user 999:999", PASSWORD))


@pytest.mark.parametrize("arguments", ["--help", "-h", "--version", "help", "export -h", "nosuch"])
def test_the_arguments_of_piccolo_reach_piccolo(arguments: str) -> None:
    inside, outside = (
        attempt(f"{it} {arguments} 2>&1") for it in (f"{RUN} {image.NAME}", "piccolo")
    )
    assert inside.returncode == outside.returncode
    # The width of the help depends on the environment.
    assert inside.stdout.split() == outside.stdout.split()


def test_piccolo_runs_as_7379_in_the_root_directory(tmp_path: Path) -> None:
    tmp_path.chmod(0o777)
    shell(f"{RUN} --volume {tmp_path}:/pages {image.NAME} man pages")
    assert (tmp_path / "piccolo.1").stat().st_uid == 7379


def test_the_programs_can_come_from_an_archive(tmp_path: Path) -> None:
    shell(f"cd {tmp_path}; install -Ds -t bin $(type -P piccolo); echo licenses >notices")
    image.build_containerfile("released", f"--build-context programs={tmp_path}")
    assert VERSION in shell(f"{RUN} released --version")
    assert shell(f"{RUN} released cat /usr/local/notices") == "licenses"
