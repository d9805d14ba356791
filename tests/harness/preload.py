"""Builds and controls preload.c, which disturbs the disk and the clock of a running node."""

import ctypes
import functools
import mmap
import subprocess
from pathlib import Path


class Control(ctypes.Structure):
    """A setting that is off at 0, and the number of calls that it has affected."""

    _fields_ = (("value", ctypes.c_int64), ("calls", ctypes.c_int64))
    value: int
    calls: int


class Preload:
    """`prefix` wraps a command. With `clock_of`, it may wrap only that program."""

    def __init__(self, library: Path, clock_of: Path | None = None) -> None:
        path, layout = library.with_suffix(".controls"), Control * 6
        path.write_bytes(bytes(layout()))
        with path.open("r+b") as file:
            controls: list[Control] = list(layout.from_buffer(mmap.mmap(file.fileno(), 0)))
        self.fsync_millis_min, self.fsync_hangs, self.fsync_fails = controls[:3]
        self.clock_ahead_seconds, self.save_hangs_at_fsync, self.write_hangs = controls[3:]
        offset = _clock_pointer_offset(clock_of) if clock_of else 0
        flags = ["-shared", "-fPIC", f'-DCONTROLS_PATH="{path}"']
        flags.append(f"-DCLOCK_POINTER_OFFSET={offset}")
        subprocess.run(["cc", *flags, "-o", library, Path(__file__).with_suffix(".c")], check=True)
        self.prefix = ["env", f"LD_PRELOAD={library}"]


@functools.cache
def _clock_pointer_offset(program: Path) -> int:
    for line in subprocess.check_output(["nm", program], text=True).splitlines():
        if "vdso_wrappers13CLOCK_GETTIME" in line:
            return int(line.split()[0], 16)
    raise SystemExit(f"{program} lacks rustix's symbol CLOCK_GETTIME: use an unstripped build")
