"""Hosts in three zones, with one delay within a zone and one between zones."""

import contextlib
import ctypes
import fcntl
import mmap
import os
import struct
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.harness.namespaces import NetworkNamespace

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
# Jumbo frames, as within a cloud region.
PACKET_BYTES_MAX = 9000
QUEUED_PACKETS_MAX = 10_000
ZONES = 3
# As DEVICES_MAX in router.c.
HOSTS_MAX = 64


class Host(NetworkNamespace):
    def __init__(self, number: int) -> None:
        super().__init__(f"10.99.0.{number}")
        self.index, self.zone = number - 1, (number - 1) % ZONES
        with self.entered():
            self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"tun", IFF_TUN | IFF_NO_PI))
        self.run(f"ip link set tun up mtu {PACKET_BYTES_MAX} txqueuelen {QUEUED_PACKETS_MAX}")
        self.run(f"ip address add {self.address}/24 dev tun")

    def close(self) -> None:
        os.close(self.device)
        super().close()


class _Path(ctypes.Structure):
    """As in router.c."""

    _fields_ = (("delay_nanos", ctypes.c_int64), ("bytes", ctypes.c_int64))


class _Shared(ctypes.Structure):
    """As in router.c."""

    _fields_ = (("paths", _Path * 2), ("cuts", ctypes.c_uint64 * HOSTS_MAX))


class Network:
    def __init__(self, servers: list[Host], clients: list[Host], shared: Path) -> None:
        self.servers, self.clients = servers, clients
        shared.write_bytes(bytes(ctypes.sizeof(_Shared)))
        with shared.open("r+b") as file:
            self._shared = _Shared.from_buffer(mmap.mmap(file.fileno(), 0))
        self._within, self._between = self._shared.paths

    def set_round_trips(self, within_zone_us: int, between_zones_us: int) -> None:
        self._within.delay_nanos = within_zone_us * 1000 // 2
        self._between.delay_nanos = between_zones_us * 1000 // 2

    def cut(self, host: Host, others: Sequence[Host]) -> None:
        """Replaces the host's last cut. Packets that are in flight still arrive."""
        self._shared.cuts[host.index] = sum(1 << other.index for other in others)

    def cross_zone_bytes(self) -> int:
        """Of all IP packets so far, with their headers."""
        return int(self._between.bytes)


@contextlib.contextmanager
def delayed_network(servers: int, round_trip_us: int, clients: int = 1) -> Iterator[Network]:
    """Has that many hosts for servers and for clients. The block runs on the first for clients."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        source = Path(__file__).with_name("router.c")
        program, shared = Path(folder, "router"), Path(folder, "paths")
        flags = ["-O2", f"-DPACKET_BYTES_MAX={PACKET_BYTES_MAX}", f"-DZONES={ZONES}"]
        subprocess.run(["cc", *flags, "-o", program, source], check=True)
        numbers = range(1, servers + clients + 1)
        hosts = [stack.enter_context(contextlib.closing(Host(number))) for number in numbers]
        network = Network(hosts[:servers], hosts[servers:], shared)
        network.set_round_trips(round_trip_us, round_trip_us)
        devices = [host.device for host in hosts]
        command = [str(word) for word in (program, shared, *devices)]
        stack.callback(stack.enter_context(subprocess.Popen(command, pass_fds=devices)).kill)
        with network.clients[0].entered():
            yield network
