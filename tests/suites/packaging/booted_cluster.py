"""Sets up the cluster of "Three machines" from Debian packages, on machines that boot systemd.

python3 -m tests.suites.packaging.booted_cluster FOLDER
"""

import contextlib
import sys
from pathlib import Path

from tests.suites.packaging.booted import booted, checks
from tests.suites.packaging.installed import INSTALL, RESTORE
from tests.suites.packaging.system_folder import add, make, shell

NODES = ("db1", "db2", "db3")
ADDRESSES = {name: f"10.73.0.{number}" for number, name in enumerate((*NODES, "api"), 1)}
HOSTS = "".join(f"{ADDRESSES[name]} db.example\n" for name in NODES)
HOSTS += f"{ADDRESSES['api']} api.example\n"
CONFIG = "--config /etc/piccolo.toml"
STATUS = f"piccolo status --check --wait 100 {CONFIG}"
REST = (
    "curl --fail-with-body -sS --cacert production/ca.crt https://api.example:8080/v1/kv/greeting "
    '-H "Authorization: Bearer $(cat production/gateway.token)"'
)


@contextlib.contextmanager
def machine_with_packages(name, packages):
    place = add(f"/run/{name}", {"/packages": packages})
    # Debian gives a machine's own name a loopback address.
    Path(place, "etc/hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {name}\n{HOSTS}")
    Path(place, "etc/host.conf").write_text("multi on\n")
    with booted(place, f"--machine={name} --network-bridge=switch") as machine:
        address = f"ip address add {ADDRESSES[name]}/24 dev host0; ip link set host0 up"
        machine.does(f"{name} is installed", f"{address}; {INSTALL}")
        yield machine


def set_up(db1, db2, db3, api):
    db1.does("init", "piccolo init production db.example --max-memory 1g --gateway api.example")
    for role, name in (("node", "db2"), ("node", "db3"), ("gateway", "api"), ("backup", "api")):
        shell(f"cp -r /run/db1/production/{role} /run/{name}/")
    db1.does("db1 creates the cluster", "production/node/install --zone a --bootstrap")
    db2.does("db2 joins", "node/install --zone b")
    db3.does("db3 joins", "node/install --zone=c")
    db1.does("the cluster is healthy", STATUS)
    mistype = "cp -r gateway wrong; sed -i 's/^node-password = \"/&x/' wrong/cerializer.toml"
    refusal = api.run(f"{mistype}; wrong/install")
    checks.holds("a wrong password fails", refusal.returncode and "password" in refusal.stdout)
    api.does("the gateway starts", "gateway/install")
    db1.does("REST takes a key", f"{REST} -X PUT -d hello")
    db2.soon("a node has it", f"piccolo call {CONFIG} GET greeting", "hello")
    api.does("it is backed up", f"backup/install; {RESTORE} --check")
    api.soon("a backup is scheduled", "systemctl list-timers", "piccolo-backup.service")


def replace_first_disk(db1, db2):
    db1.does("db1 loses its disk", "systemctl stop piccolo; rm -r /var/lib/piccolo/*")
    db1.does("it starts again", "systemctl start piccolo")
    settings = db1.run("systemctl show -p Environment piccolo").stdout
    checks.holds("without --bootstrap", "BOOTSTRAP" not in settings)
    db1.soon("it joins the same cluster", f"piccolo members {CONFIG} | grep -cw alive", "3")
    db2.does("which is healthy", STATUS)
    db1.soon("and has the key", REST, "hello")


def main(packages):
    make({})
    shell("ip link add switch up type bridge")
    with contextlib.ExitStack() as stack:
        machines = [stack.enter_context(machine_with_packages(it, packages)) for it in ADDRESSES]
        set_up(*machines)
        replace_first_disk(*machines[:2])
    checks.end()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
