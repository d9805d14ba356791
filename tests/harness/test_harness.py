"""The parts of the harness whose faults would show only on other machines or in rare races."""

import dataclasses
import socket

import pytest

from tests.harness import apt, ports
from tests.harness.packages import Dependency


def test_a_port_that_is_reserved_or_in_use_is_not_given_out(monkeypatch):
    with ports.reserved_ports(3) as [tcp, udp, free]:
        listener = socket.create_server(("127.0.0.1", tcp))
        datagrams = socket.socket(type=socket.SOCK_DGRAM)
        datagrams.bind(("127.0.0.1", udp))
        monkeypatch.setattr(ports, "PORTS", [free])
        with pytest.raises(RuntimeError, match="fewer than 1"), ports.reserved_ports(1):
            pass
    monkeypatch.setattr(ports, "PORTS", [tcp, udp])
    with listener, datagrams, pytest.raises(RuntimeError), ports.reserved_ports(1):
        pass


def test_one_line_sources_become_deb_src():
    lines = [
        "# deb http://off.example a main",
        "deb [signed-by=/key] http://one.example a main",
        "deb-src [signed-by=/key] http://one.example a main",
        "  deb\thttp://two.example b main",
    ]
    assert apt.as_deb_src("\n".join(lines), is_deb822=False).splitlines() == [
        "deb-src [signed-by=/key] http://one.example a main",
        "deb-src http://two.example b main",
    ]


def test_deb822_sources_become_deb_src():
    text = "Types: {}\nURIs: http://one.example\n\nEnabled: no\n{}\nURIs: http://two.example\n"
    converted = apt.as_deb_src(text.format("deb", "types: deb\n deb-src"), is_deb822=True)
    assert converted == text.format("deb-src", "Types: deb-src")


def test_a_dependency_is_installed_once_for_each_version(tmp_path):
    installed = []

    @dataclasses.dataclass(frozen=True)
    class Tool(Dependency):
        version: int

        def _install(self, folder):
            installed.append(self.version)

    for tool in (Tool("tool", 1), Tool("tool", 2)):
        with pytest.raises(SystemExit, match="run tests/setup --full"):
            tool.require(tmp_path)
        tool.prepare(tmp_path)
        tool.prepare(tmp_path)
        assert tool.require(tmp_path).is_dir()
    assert installed == [1, 2]
