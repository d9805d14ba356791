"""Builds the programs, and checks what they need from the system that runs them."""

import os
import re
import subprocess
import sys
import sysconfig
from pathlib import Path

from .project import PACKAGE_FLAGS, PROGRAMS, ROOT, TARGET, output, rust_target

# That of RHEL 8 and Debian 10.
GLIBC = "2.28"
GLIBC_LIBRARY = re.compile(r"(lib(c|m|dl|pthread|rt|util)|ld-linux-[\w-]+)\.so\.\d")
# Zig has fallbacks for these, but only glibc selects the code for the processor at run time.
GLIBC_FUNCTIONS = ("memcpy", "memmove", "memset", "memcmp")
# Each architecture, and readelf's name for it.
MACHINES = {"x86_64": "X86-64", "aarch64": "AArch64"}


def build(arch: str, commit_time: int) -> list[Path]:
    target = rust_target(arch)
    command = ["cargo", "zigbuild", "--locked", "--release", f"--target={target}.{GLIBC}"]
    command += [f"--target-dir={TARGET}", *PACKAGE_FLAGS, *(f"--bin={it}" for it in PROGRAMS)]
    subprocess.run(command, cwd=ROOT, env=build_variables(commit_time), check=True)
    return [TARGET / target / "release" / name for name in PROGRAMS]


def build_variables(commit_time: int) -> dict[str, str]:
    cargo_home = os.environ.get("CARGO_HOME") or Path.home() / ".cargo"
    return os.environ | {
        "PATH": f"{sysconfig.get_path('scripts')}:{os.environ['PATH']}",
        "CARGO_ZIGBUILD_PYTHON_PATH": sys.executable,
        "CARGO_PROFILE_RELEASE_DEBUG": "false",
        "CARGO_PROFILE_RELEASE_STRIP": "symbols",
        # This also overrides the builder's own flags, such as target-cpu=native.
        "CARGO_ENCODED_RUSTFLAGS": f"--remap-path-prefix={cargo_home}=cargo",
        # Zig's default is -g.
        "LUAU_CXXFLAGS": "-g0",
        # mimalloc records when it was compiled.
        "SOURCE_DATE_EPOCH": str(commit_time),
    }


def defects(program: Path, arch: str) -> list[str]:
    """Why the program cannot be released."""
    parts = ("--file-header", "--sections", "--dynamic", "--dyn-syms", "--version-info")
    elf = output("readelf", "--wide", *parts, program)
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", elf)
    versions = sorted(set(re.findall(r"Name: GLIBC_(\S+)", elf)))
    found = [f"needs {name}" for name in libraries if not GLIBC_LIBRARY.fullmatch(name)]
    found += [f"needs glibc {version}" for version in versions if is_too_new(version)]
    found += [f"lacks glibc's {name}" for name in GLIBC_FUNCTIONS if f" UND {name}@" not in elf]
    if not re.search(rf"Machine:.*{MACHINES[arch]}", elf):
        found.append(f"is not for {arch}")
    if re.search(r"\] \.(symtab|debug_info) ", elf):
        found.append("is not stripped")
    return found


def is_too_new(version: str) -> bool:
    """A version without a number, such as ABI_DT_RELR, names a feature of a newer loader."""
    if not version[0].isdigit():
        return True
    return list(map(int, version.split("."))) > list(map(int, GLIBC.split(".")))
