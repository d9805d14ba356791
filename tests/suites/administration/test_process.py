"""What supervisors and operators' scripts expect of the process. Some tests need root."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.harness.namespaces import NetworkNamespace
from tests.harness.nodes import Word
from tests.harness.project import PICCOLO, ROOT
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE
from tests.suites.administration.servers import PROGRAM, READY, logs, started

IMAGE_USER = 7379


def test_replicaof_accepts_only_no_one(tmp_path: Path) -> None:
    with started(tmp_path) as server:
        assert logs(server)
        client = server.connect()
        assert client.call("REPLICAOF", "NO", "ONE") == b"OK"
        assert client.call_all([("MULTI",), ("slaveof", "no", "one"), ("EXEC",)])[2] == [b"OK"]
        with pytest.raises(Refused, match="--join"):
            client.call("REPLICAOF", "127.0.0.1", server.port)


def test_signals_for_other_purposes_do_not_end_the_server(tmp_path: Path) -> None:
    with started(tmp_path) as server:
        assert logs(server)
        for name in "USR1", "USR2", "ALRM", "HUP", "PIPE":
            server.process.send_signal(signal.Signals[f"SIG{name}"])
            assert server.connect().call("PING") == b"PONG"
        server.stop()
        assert server.process.returncode == 0


@pytest.mark.parametrize("mode", ["upstart", "auto"])
def test_upstart_gets_sigstop(tmp_path: Path, mode: str) -> None:
    program = ["env", "-u", "NOTIFY_SOCKET", "UPSTART_JOB=redis", *PROGRAM]
    with started(tmp_path, "--supervised", mode, program=program) as server:
        assert os.WIFSTOPPED(os.waitpid(server.process.pid, os.WUNTRACED)[1])
        server.process.send_signal(signal.SIGCONT)
        assert logs(server)


@pytest.mark.parametrize("owner", [0, IMAGE_USER])
def test_files_are_replaced_under_a_filter_that_forbids_chown(tmp_path: Path, owner: int) -> None:
    wrapper, file = tmp_path / "wrapper", tmp_path / "redis.conf"
    subprocess.run(["cc", "-o", wrapper, Path(__file__).with_name("without_chown.c")], check=True)
    file.touch()
    with started(tmp_path, program=[wrapper, *PROGRAM, file]) as server:
        assert logs(server)
        client = server.connect()
        client.call("SAVE")
        for path in (file, tmp_path / "dump.rdb"):
            os.chown(path, owner, owner)
        assert client.call_all([("CONFIG", "REWRITE"), ("SAVE",)]) == [b"OK"] * 2


def test_the_first_denied_client_is_logged(tmp_path: Path) -> None:
    with contextlib.closing(NetworkNamespace("192.0.2.1")) as host, host.entered():
        host.run(f"ip address add {host.address} dev lo")
        with started(tmp_path, "--bind", host.address, "--io-threads 2") as server:
            assert logs(server)
            for _ in range(4):
                with pytest.raises(Refused, match="DENIED"):
                    Client(server.port, host.address).call("PING")
            with pytest.raises(Refused, match="DENIED"):
                Client(server.port, host.address).reply()
            server.stop()
            [line] = [it for it in server.log.read_text().splitlines() if "mode denied" in it]
            assert host.address in line
            assert "--requirepass" in line


@pytest.fixture
def devices() -> Iterator[Path]:
    """Stands in for /dev. Its path is short enough for a socket."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "null").touch()
        yield Path(folder)


@contextlib.contextmanager
def daemon(devices: Path, *options: str) -> Iterator[str]:
    """Runs a daemon that logs to syslog, and yields what the terminal has got."""
    script = f'mount --bind {devices} /dev && exec "$@"'
    program = ["unshare", "--mount", "sh", "-c", script, "sh", *PROGRAM]
    options += ("--daemonize yes", "--syslog-enabled yes", "--save ''", "--pidfile pid")
    with started(devices, *options, program=program) as server:
        assert server.process.wait(PATIENCE) == 0
        try:
            yield server.log.read_text()
        finally:
            os.kill(int((devices / "pid").read_text()), signal.SIGKILL)


@pytest.mark.parametrize(
    ("kind", "options", "start"),
    [
        (socket.SOCK_DGRAM, [], "<133>redis["),
        (socket.SOCK_DGRAM, ["--syslog-facility USER", "--log-format json"], "<13>redis["),
        (socket.SOCK_STREAM, ["--syslog-facility local7", "--syslog-ident db"], "<189>db["),
    ],
)
def test_a_daemon_logs_to_syslog(devices: Path, kind: int, options: list[str], start: str) -> None:
    with socket.socket(socket.AF_UNIX, kind) as syslog:
        syslog.bind(str(devices / "log"))
        syslog.settimeout(PATIENCE)
        if kind == socket.SOCK_STREAM:
            syslog.listen()
        with daemon(devices, *options) as printed:
            message = ""
            while READY not in message:
                source = syslog.accept()[0] if kind == socket.SOCK_STREAM else syslog
                message = source.recv(4096).decode()
            assert message.startswith(start)
            assert not printed


def test_the_terminal_learns_that_syslog_is_missing(devices: Path) -> None:
    with daemon(devices) as printed:
        assert "cannot log to syslog" in printed


@pytest.fixture
def image() -> Iterator[Path]:
    """A directory of root with the entry point, whose /data is `data` in that directory."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "data").mkdir()
        (folder / "secret").touch(0o600)
        shutil.copy(PICCOLO, folder / "piccolo")
        script = (ROOT / "deploy/container/entrypoint").read_text()
        (folder / "entrypoint").write_text(script.replace("/data", f"{folder}/data"))
        yield folder


def run_image(image: Path, prefix: Sequence[Word], *options: str) -> tuple[int, object, str]:
    """The server's user, the number of its starts so far, and its output."""
    path = f"PATH={image}:{os.environ['PATH']}"
    program = ["env", "--chdir=/", path, *prefix, "sh", image / "entrypoint"]
    with started(image / "data", *options, program=program) as server:
        assert logs(server)
        user = Path(f"/proc/{server.process.pid}").stat().st_uid
        count = server.connect().call("INCR", "starts")
        server.stop()
        return user, count, server.log.read_text()


def test_the_entry_point_takes_over_what_root_has_written(image: Path) -> None:
    (image / "data/link").symlink_to(image / "secret")
    assert run_image(image, ["SKIP_DROP_PRIVS=1"])[:2] == (0, b"1")
    assert run_image(image, [])[:2] == (IMAGE_USER, b"2")
    assert (image / "secret").stat().st_uid == 0


def test_the_entry_point_keeps_another_user(image: Path) -> None:
    subprocess.run(["chown", "999", image / "data"], check=True)
    assert run_image(image, ["setpriv", "--reuid=999"])[0] == 999


@pytest.mark.parametrize(
    ("prefix", "option"),
    [
        ("", "--include {}/secret"),
        ("", "--aclfile {}/secret"),
        ("", "--dir {}"),
        ("", "--unixsocket {}/socket"),
        ("setpriv --bounding-set=-all", ""),
        ("setpriv --bounding-set=-chown", ""),
    ],
)
def test_the_entry_point_stays_root_if_it_must(image: Path, prefix: str, option: str) -> None:
    user, _, output = run_image(image, prefix.split(), *option.format(image).split())
    assert user == 0
    assert "runs as root, because" in output
