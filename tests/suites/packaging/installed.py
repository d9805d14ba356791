"""Installs the output of `installing.py` into an empty root file system, and uses it there.

python3 -m tests.suites.packaging.installed programs FOLDER | packages FOLDER
"""

import contextlib
import re
import subprocess
import sys
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.project import ROOT, VERSION
from tests.harness.waiting import PATIENCE, until
from tests.suites.packaging.system_folder import PROGRAMS, attempt, enter, shell
from tests.suites.packaging.units import script

SERVICES = ("piccolo", "cerializer")
BACKUP_UNITS = ("piccolo-backup.service", "piccolo-backup.timer", "piccolo-recorder.service")
RESTORE = "piccolo restore /var/lib/piccolo-backup/"
# What `restore --list` prints once the recorder runs.
RECORDED = "recorded  until"
PACKAGED_UNITS = Path("/usr/lib/systemd/system")
# The root file system has libc, but dpkg has no record of it.
INSTALL = "dpkg --install --force-depends /packages/*.deb"
checks = Checks()


def example(behind):
    """The first shell example after this text in the guide."""
    guide = (ROOT / "docs/start/installing.md").read_text()
    return re.search(rf"{re.escape(behind)}.*?```sh\n(.*?)```", guide, re.S)[1]


def by_hand():
    steps = example("## systemd without packages")
    backups = example("## Scheduled backups")
    return "".join(steps.replace("piccolo", name) for name in SERVICES) + backups


def programs(folder):
    steps = by_hand()
    enter({"/target/release": folder, "/deploy": ROOT / "deploy"})
    shell(steps)
    shell("install target/release/loadgen /usr/local/bin/")
    use(Path("/etc/systemd/system"))


def packages(folder):
    for package in folder.glob("*.deb"):
        needed = shell(f"dpkg-deb --field '{package}' Depends")
        checks.holds(f"{package.name} depends on {needed}", "libc6 (>=" in needed)
        # Only with a tilde does a pre-release sort before its release.
        version = shell(f"dpkg-deb --field '{package}' Version")
        checks.holds(f"its version is {version}", version == f"{VERSION.replace('-', '~')}-1")
    enter({"/packages": folder, "/etc/groff": "/etc/groff"})
    shell(INSTALL)
    owner = shell("stat -c '%U %a' /var/lib/piccolo")
    checks.holds("the data directory is the node's alone", owner == "piccolo 700")
    checks.holds("no unit is enabled", not any(Path("/etc/systemd/system").iterdir()))
    read = "perl -e 'do q(/etc/needrestart/conf.d/piccolo.conf); print %{$nrconf{override_rc}}'"
    checks.holds("needrestart leaves the node alone", re.search(r"piccolo.*\)0$", shell(read)))
    for name in PROGRAMS:
        manuals(name)
    use(PACKAGED_UNITS)

    shell(f"echo 'shards = 2' >>/etc/piccolo.toml; {INSTALL}")
    checks.holds("an upgrade keeps the settings", "shards = 2" in shell("cat /etc/piccolo.toml"))
    shell(f"dpkg --remove piccolo; {INSTALL}")
    checks.holds("so does a removal", "shards = 2" in shell("cat /etc/piccolo.toml"))
    checks.holds("no unit is left masked", not any(Path("/etc/systemd/system").iterdir()))
    shell(f"dpkg --purge {' '.join(PROGRAMS)}")
    left = [path for path in ("/usr/bin/piccolo", "/etc/piccolo.toml") if Path(path).exists()]
    checks.holds("purging takes program and settings away", not left)
    shell(INSTALL)
    with unit(PACKAGED_UNITS / "piccolo.service"):
        checks.holds("the keys outlive that", says("redis-cli -p 7379 GET greeting", "of the unit"))


def manuals(name):
    page = shell(f"zcat /usr/share/man/man1/{name}.1.gz | groff -man -Tascii -P-cbou")
    checks.holds(f"{name} has a man page", "--version" in page and "warning" not in page)
    completed = shell(f"""
        test -s /usr/share/zsh/vendor-completions/_{name}
        test -s /usr/share/fish/vendor_completions.d/{name}.fish
        . /usr/share/bash-completion/completions/{name}
        COMP_WORDS=({name} --vers) COMP_CWORD=1
        _{name} {name} --vers {name}
        echo "${{COMPREPLY[@]}}"
    """)
    checks.holds(f"bash completes {name}", completed == "--version")


def use(units):
    with running("exec piccolo dev >/tmp/dev.log"):
        checks.holds("piccolo dev gets ready", says("cat /tmp/dev.log", "Ctrl-C ends it."))
        checks.holds("it serves Redis, REST and loadgen", serves("of dev"))
    for name in SERVICES:
        faults = shell(f"systemd-analyze verify --recursive-errors=no {units}/{name}.service")
        checks.holds(f"systemd finds no fault in {name}.service {faults}", not faults)
        access = shell(f"stat -c '%U:%G %a' /etc/{name}.toml")
        checks.holds("its settings are hidden from others", access == f"root:{name} 640")
    with unit(units / "piccolo.service"), unit(units / "cerializer.service"):
        checks.holds("the units serve Redis, REST and loadgen", serves("of the unit"))
        backups(units)


def backups(units: Path) -> None:
    for name in BACKUP_UNITS:
        faults = shell(f"systemd-analyze verify --recursive-errors=no {units}/{name}")
        checks.holds(f"systemd finds no fault in {name} {faults}", not faults)
    access = shell("stat -c '%U %a' /etc/piccolo-backup.env")
    checks.holds("only root reads the credentials for backups", access == "root 600")
    shell("echo BACKUP_KEEP=2 >>/etc/piccolo-backup.env")
    for _ in range(3):
        shell(script(units / "piccolo-backup.service"))
    kept = list(Path("/var/lib/piccolo-backup").glob("*.backup"))
    checks.holds("two of three backups are kept", len(kept) == 2)
    checks.holds("the latest is whole", attempt(f"{RESTORE} --check").returncode == 0)
    with unit(units / "piccolo-recorder.service"):
        checks.holds("the recorder records", says(f"{RESTORE} --list", RECORDED))


def serves(value):
    return (
        says(f"redis-cli -p 7379 SET greeting '{value}'", "OK")
        and says("curl -s http://127.0.0.1:8080/v1/kv/greeting", value)
        and attempt("loadgen -p 7379 -n 100").returncode == 0
    )


def says(command, text):
    return until(PATIENCE, lambda: text in attempt(command).stdout)


def unit(path):
    return running(script(path))


@contextlib.contextmanager
def running(command):
    process = subprocess.Popen(["bash", "-ec", command])
    yield
    process.terminate()
    checks.holds(f"ends well: {command.splitlines()[-1]}", process.wait(PATIENCE) == 0)


if __name__ == "__main__":
    {"programs": programs, "packages": packages}[sys.argv[1]](Path(sys.argv[2]))
    checks.end()
