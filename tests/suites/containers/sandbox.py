"""Namespaces in which container engines run without reaching or changing the machine.

The sandbox has no route to the outside. Its cgroups are read-only, so containers stay in the
caller's cgroup, and their limits on memory and CPU have no effect.
"""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

NAMESPACES = ("--mount", "--net", "--pid", "--uts", "--ipc")
# An empty directory on the machine's disk, as the sandbox sees it.
STATE = Path("/var/lib/sandbox")
RUNC = STATE / "runc"
COMMAND_SECONDS_MAX = 900
WAIT_SECONDS_MAX = 300

MOUNTS = """
ip link set lo up
mkdir -p lib/sandbox log cache
touch resolv.conf
mount --bind resolv.conf /etc/resolv.conf
for name in lib log cache; do mount --bind $name /var/$name; done
for place in /run /dev/shm; do mount -t tmpfs tmpfs $place; done
for place in /proc/sys/{vm,kernel,fs} /sys/module; do mount --bind -o ro $place $place; done
# The kubelet insists on writing these settings, which no namespace contains. It gets copies.
for setting in /proc/sys/{vm/overcommit_memory,kernel/panic,kernel/panic_on_oops}; do
  copy=$(mktemp -p /run)
  cat $setting >$copy
  mount --bind $copy $setting
done
findmnt --submounts --list --noheadings --output TARGET /sys/fs/cgroup |
  xargs -n 1 mount -o remount,bind,ro
mount --make-rshared /
"""
RUNC_WITHOUT_CGROUPS = """#!/bin/bash
if [[ "$*" =~ --bundle\\ ([^ ]+) ]]; then
  file=${BASH_REMATCH[1]}/config.json
  jq '.linux |= del(.resources, .cgroupsPath)' "$file" >"$file.new" && mv "$file.new" "$file"
fi
exec /usr/sbin/runc --rootless=true "$@"
"""

_servers: dict[Path, subprocess.Popen[bytes]] = {}


def prepare(folder: Path) -> None:
    """Isolates new namespaces, in which only an init process has started before the caller."""
    assert os.getpid() == 2, "run this through python3 -m tests.suites.containers"
    subprocess.run(["bash", "-eo", "pipefail", "-c", MOUNTS], cwd=folder, check=True)
    Path("/etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    RUNC.write_text(RUNC_WITHOUT_CGROUPS)
    RUNC.chmod(0o755)


def attempt(script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    assert RUNC.exists(), "run this through python3 -m tests.suites.containers"
    command = ["bash", "-eo", "pipefail", "-c", script]
    return subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX
    )


def succeeds(script: str) -> bool:
    return attempt(script).returncode == 0


def shell(script: str, stdin: str = "") -> str:
    """The output of a script that must succeed."""
    result = attempt(script, stdin)
    assert result.returncode == 0, f"{script}\n{result.stdout}{result.stderr}"
    return result.stdout.strip()


def start(command: str) -> subprocess.Popen[bytes]:
    """Starts a server, which logs to /var/log and ends with the sandbox at the latest."""
    words = command.split()
    path = Path(f"/var/log/{words[0]}.log")
    with path.open("a") as log:
        _servers[path] = subprocess.Popen(words, cwd=STATE, stdout=log, stderr=log)
    return _servers[path]


def stop(program: str) -> None:
    with _servers.pop(Path(f"/var/log/{program}.log")) as server:
        server.kill()


def wait(what: str, condition: Callable[[], object]) -> None:
    """Polls slowly, because each run of kubectl takes CPU time from the pods."""
    end = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < end, f"timed out while waiting for {what}"
        for log, server in _servers.items():
            assert server.poll() is None, f"a server has exited; {log}:\n{log.read_text()[-2000:]}"
        time.sleep(1)
