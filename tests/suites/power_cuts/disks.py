"""An ext4 file system on a loop device that can lose power or fill up. Needs root."""

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

SIZE = "256M"
# From linux/ext4.h: stops all I/O, and writes neither the page cache nor the journal.
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
# Less than a node reserves for a WAL rewrite.
FULL_FREE_BYTES = 1 << 20


class Disk:
    def __init__(self, path: Path) -> None:
        self.path, self.image, self._filler = path, path.with_suffix(".img"), path / "filler"

    def mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self.image, self.path], check=True)

    def unmount(self) -> None:
        subprocess.run(["umount", self.path], check=True)

    def cut_power(self) -> None:
        """Discards whatever has not reached the device. Unusable until `restore_power`."""
        if not self.path.is_mount():
            raise RuntimeError(f"{self.path} is not mounted: this would stop the host's disk")
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(
                descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH)
            )
        finally:
            os.close(descriptor)

    def restore_power(self) -> None:
        self.unmount()
        self.mount()

    def fill(self) -> None:
        with self._filler.open("wb") as file:
            os.posix_fallocate(
                file.fileno(), 0, shutil.disk_usage(self.path).free - FULL_FREE_BYTES
            )

    def free(self) -> None:
        self._filler.unlink(missing_ok=True)


@contextlib.contextmanager
def mounted(path: Path) -> Iterator[Disk]:
    """A new file system at `path`, with its image beside it."""
    disk = Disk(path)
    path.mkdir()
    # No blocks are reserved for root, which the nodes run as.
    command = ["mkfs.ext4", "-q", "-m0", "-b4096", str(disk.image), SIZE]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    disk.mount()
    try:
        yield disk
    finally:
        disk.unmount()
        disk.image.unlink()
