"""A root file system to install into: an overlay of this machine's /usr, and empty folders."""

import os
import subprocess

from tests.harness.waiting import PATIENCE

PROGRAMS = ("piccolo", "cerializer", "loadgen")
# A command prefix for new mount, network and PID namespaces, which disappear with the command.
ISOLATED = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PLACE = "/run/system"

LAYOUT = """
mkdir -p usr etc/systemd/system var/lib/dpkg var/log run proc sys dev tmp .written .work
mount -t overlay overlay -o lowerdir=/usr,upperdir=.written,workdir=.work usr
mount -t tmpfs -o mode=755 tmpfs usr/local
mkdir usr/local/bin
ln -s usr/bin usr/sbin usr/lib usr/lib64 .
echo root:x:0:0::/:/bin/sh >etc/passwd
echo root:x:0: >etc/group
echo 127.0.0.1 localhost >etc/hosts
mkdir -m 1777 var/tmp
ip link set lo up
"""


def is_isolated():
    return os.getpid() == 1


def make(shown):
    """Creates it and returns its path. `shown` maps paths in it to folders to mount read-only."""
    assert is_isolated(), f"run this behind: {' '.join(ISOLATED)}"
    os.environ.clear()
    os.environ["PATH"] = PATH
    os.umask(0o022)
    shell("mount -t tmpfs tmpfs /run")
    return add(PLACE, shown)


def add(place, shown):
    """Creates a further one at `place`, and returns that path."""
    shell(f"mkdir {place}; mount -t tmpfs -o mode=755 tmpfs {place}")
    os.chdir(place)
    shell(LAYOUT)
    for path, folder in shown.items():
        os.makedirs(f".{path}", exist_ok=True)
        subprocess.run(["mount", "--bind", "-o", "ro", folder, f".{path}"], check=True)
    return place


def enter(shown):
    """Creates the root file system, and chroots this process into it."""
    make(shown)
    shell("mount -t proc proc proc; mount --rbind /dev dev")
    os.chroot(".")
    os.chdir("/")


def attempt(script):
    """Runs a script. Returns the completed process, with stderr merged into stdout."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "stdin": subprocess.DEVNULL}
    return subprocess.run(["bash", "-ec", script], text=True, timeout=PATIENCE, **pipes)


def shell(script):
    """Runs a script, asserts that it succeeds, and returns its output."""
    done = attempt(script)
    assert done.returncode == 0, f"{script}\n{done.stdout}"
    return done.stdout.strip()
