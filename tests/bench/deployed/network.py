"""Hosts with a fixed delay between any two. Each is a network namespace that has no name, and so
ends with its processes."""

import contextlib
import ctypes
import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
OWN_NAMESPACE = "/proc/thread-self/ns/net"
# Jumbo frames, as within a cloud region.
PACKET_BYTES_MAX = 9000
QUEUED_PACKETS_MAX = 10_000


class Host:
    def __init__(self, number: int) -> None:
        self.address = f"10.99.0.{number}"
        with _restored_namespace():
            if ctypes.CDLL(None).unshare(CLONE_NEWNET):
                raise SystemExit("this benchmark creates network namespaces: run it as root")
            self._namespace = os.open(OWN_NAMESPACE, os.O_RDONLY)
            self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"tun", IFF_TUN | IFF_NO_PI))
            for command in (
                "link set lo up",
                f"link set tun up mtu {PACKET_BYTES_MAX} txqueuelen {QUEUED_PACKETS_MAX}",
                f"address add {self.address}/24 dev tun",
            ):
                subprocess.run(["ip", *command.split()], check=True)

    def close(self) -> None:
        os.close(self.device)
        os.close(self._namespace)

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets, threads and processes that are created in the block belong to this host."""
        with _restored_namespace():
            _enter(self._namespace)
            yield


@contextlib.contextmanager
def delayed_network(count: int, round_trip_us: int, folder: Path) -> Iterator[list[Host]]:
    """Yields `count` hosts for servers. The block runs on one more host."""
    source, program = Path(__file__).with_name("router.c"), folder / "router"
    flags = ["-O2", f"-DPACKET_BYTES_MAX={PACKET_BYTES_MAX}"]
    subprocess.run(["cc", *flags, "-o", program, source], check=True)
    with contextlib.ExitStack() as stack:
        hosts = [stack.enter_context(contextlib.closing(Host(1 + n))) for n in range(count + 1)]
        devices = [host.device for host in hosts]
        command = [str(word) for word in (program, round_trip_us // 2, *devices)]
        stack.callback(stack.enter_context(subprocess.Popen(command, pass_fds=devices)).kill)
        with hosts.pop().entered():
            yield hosts


@contextlib.contextmanager
def _restored_namespace() -> Iterator[None]:
    with open(OWN_NAMESPACE) as original:
        try:
            yield
        finally:
            if not os.path.samestat(os.fstat(original.fileno()), os.stat(OWN_NAMESPACE)):
                _enter(original.fileno())


def _enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")
