"""Tests the output of `installing.py` under a real systemd, booted in an empty root file system.

python3 -m tests.suites.packaging.booted programs FOLDER | packages FOLDER
"""

import contextlib
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.project import ROOT
from tests.harness.waiting import PATIENCE, until
from tests.suites.packaging.installed import INSTALL, RECORDED, RESTORE, by_hand, example
from tests.suites.packaging.system_folder import attempt, make, shell

checks = Checks()


class Machine:
    """Runs scripts in a booted system."""

    def __init__(self, prefix):
        self.prefix = prefix

    def run(self, script):
        return attempt(f"{self.prefix} {shlex.quote(script)}")

    def does(self, what, script):
        done = self.run(script)
        failed = done.returncode != 0
        checks.holds(f"{what}: {done.stdout}" if failed else what, not failed)

    def soon(self, what, script, text):
        checks.holds(what, until(PATIENCE, lambda: text in self.run(script).stdout))


@contextlib.contextmanager
def own_control_group():
    """A new cgroup: systemd creates its cgroups below it, and sees no others."""
    shell("findmnt -t cgroup2 /sys/fs/cgroup || mount -t cgroup2 cgroup2 /sys/fs/cgroup")
    group = Path(tempfile.mkdtemp(prefix="piccolo-", dir="/sys/fs/cgroup"))
    try:
        yield group
    finally:
        (group / "cgroup.kill").write_text("1")
        until(PATIENCE, lambda: attempt(f"find {group} -depth -type d -delete").returncode == 0)


@contextlib.contextmanager
def booted(place, network="--private-network"):
    """Boots systemd in `place`, and yields that machine."""
    # A machine without an id takes this for its first boot, and enables every unit there is.
    shell(f"ln -s ../usr/lib/os-release {place}/etc/; systemd-machine-id-setup --root={place}")
    boot = f"systemd-nspawn --quiet --register=no --keep-unit {network} --console=passive"
    with own_control_group() as group:
        start = f"echo $$ >{group}/cgroup.procs; exec {boot} --boot --directory={place}"
        first = f"pgrep --parent {subprocess.Popen(['bash', '-ec', start]).pid} --exact systemd"
        assert until(PATIENCE, lambda: attempt(first).stdout), "systemd does not start"
        inside = f"nsenter --target {shell(first)} --all --root --wd bash -ec"
        machine = Machine(inside)
        machine.soon("systemd has booted", "systemctl is-active basic.target && echo up", "up")
        yield machine


def use(machine, install):
    run, does, soon = machine.run, machine.does, machine.soon
    does("it is installed", f"{install}\nsystemctl daemon-reload")
    soon("nothing starts by itself", "systemctl is-active piccolo", "inactive")
    does("the guide's lines start it", example("start no service").replace("sudo ", ""))
    soon("status says so", "piccolo status", "OK: ")
    soon("the journal has its log", "journalctl -u piccolo", "is ready for clients")
    soon("it takes a key", "redis-cli -p 7379 SET greeting hello", "OK")
    does("it restarts", "systemctl restart piccolo")
    does("cerializer starts", "systemctl enable --now cerializer")
    read = "curl -s http://127.0.0.1:8080/v1/kv/greeting"
    soon("REST has the key", read, "hello")
    does("it reloads without procps", "rm -f /bin/kill; systemctl reload piccolo")
    soon("the node gets the signal", "journalctl -u piccolo", "SIGHUP")
    does("it is killed", "systemctl kill --signal=KILL piccolo")
    soon("it is started again", "systemctl show -p NRestarts piccolo", "NRestarts=1")
    soon("with its keys", read, "hello")
    does("it is backed up", f"systemctl start piccolo-backup; {RESTORE} --check")
    does("the timer starts", "systemctl enable --now piccolo-backup.timer")
    soon("a backup is scheduled", "systemctl list-timers", "piccolo-backup.service")
    does("the recorder starts", "systemctl enable --now piccolo-recorder")
    soon("it records", f"{RESTORE} --list", RECORDED)
    does("the recorder stops", "systemctl stop piccolo-recorder")
    soon("without a failure", "systemctl show -p Result piccolo-recorder", "Result=success")
    does("it stops", "systemctl stop piccolo")
    soon("and ends well", "systemctl show -p Result piccolo", "Result=success")
    run("echo 'no-such-setting = 1' >>/etc/piccolo.toml; systemctl start piccolo")
    soon("a wrong setting is not tried again", "systemctl is-failed piccolo", "failed")


def main(kind, folder):
    shown, install = {
        "programs": ({"/target/release": folder, "/deploy": ROOT / "deploy"}, by_hand()),
        "packages": ({"/packages": folder}, INSTALL),
    }[kind]
    with booted(make(shown)) as machine:
        use(machine, install)
    checks.end()


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
