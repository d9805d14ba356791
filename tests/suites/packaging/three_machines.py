"""Types the commands of three-machines.md, and connects every kind of client to that
cluster, whose certificate has only DNS names. Needs root, and the Python that has redis-py.

Each machine has its own network, /etc and /var. Scripts stand in for ssh and systemctl.

  python3 -m tests.suites.packaging.three_machines
"""

import json
import os
import re
import shlex
import sys
import sysconfig
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.harness.project import PICCOLO, ROOT
from tests.harness.waiting import PATIENCE, until
from tests.suites.packaging import units
from tests.suites.packaging.installed import RECORDED, by_hand
from tests.suites.packaging.system_folder import ISOLATED, attempt, enter, is_isolated, shell

PAGE = (ROOT / "docs/operations/three-machines.md").read_text()
ADDRESSES = {f"db{number}": f"10.0.0.{number}" for number in range(1, 5)}
CA = "--tls-ca /etc/piccolo/ca.crt"
PASSWORD = "$(cat admin.password)"
KEYS = [f"shop:{number}" for number in range(50)]

SSH = """
machine=$(cat /run/$1.pid); shift
exec nsenter --target $machine --mount --net --root --wd env -i PATH=$PATH bash -ec "$*"
"""
SYSTEMCTL = """
case "$*" in
  "enable --now "*.timer) test -f /etc/systemd/system/$3 ;;
  "enable --now "*) sh -e /run/$3.service >>/var/log/$3 2>&1 & echo $! >/var/$3.pid ;;
  "start "*) sh -e /run/$2.service ;;
  *) exit 1 ;;
esac
"""


def example(containing: str) -> str:
    [block] = [it for it in re.findall(r"```\w+\n(.*?)```", PAGE, re.S) if containing in it]
    return block


def at(machine: str, script: str) -> str:
    return f"ssh {machine} {shlex.quote(script)}"


def eventually(script: str, text: str) -> str:
    """Repeats a script on db1 until it succeeds and prints the text."""
    runs = []

    def is_printed() -> bool:
        runs.append(attempt(at("db1", script)))
        return runs[-1].returncode == 0 and text in runs[-1].stdout

    assert until(PATIENCE, is_printed), runs[-1]
    return runs[-1].stdout


def install() -> None:
    assert example("cargo-deb") in (ROOT / "docs/start/installing.md").read_text()
    steps = by_hand()
    # redis-py imports some modules only when it connects.
    kept = {it: it for it in ("/etc/ssl", *map(sysconfig.get_path, ("stdlib", "purelib")))}
    enter({"/target/release": PICCOLO.parent, "/deploy": ROOT / "deploy", **kept})
    shell(f"{steps}install target/release/loadgen /usr/local/bin/")
    for unit in Path("/etc/systemd/system").glob("*.service"):
        Path("/run", unit.name).write_text(units.script(unit))
    for name, script in {"ssh": SSH, "systemctl": SYSTEMCTL}.items():
        Path("/usr/local/bin", name).write_text(f"#!/bin/sh{script}")
        Path("/usr/local/bin", name).chmod(0o755)


def create_machines() -> None:
    shell("ip link add lan type bridge; ip address add 10.0.0.9/24 dev lan; ip link set lan up")
    for name, address in ADDRESSES.items():
        shell(f"echo {address} {name} >>/etc/hosts")
    for name, address in ADDRESSES.items():
        boot = f"""
            mkdir /{name}; cp -a /etc /var /{name}
            mount --bind /{name}/etc /etc; mount --bind /{name}/var /var
            sed -i s/{address}/127.0.1.1/ /etc/hosts  # As Debian's installer writes it.
            ip link add eth0 type veth peer {name} netns 1
            ip address add {address}/24 dev eth0; ip link set eth0 up; ip link set lo up
            sleep infinity >&- 2>&- &
            echo $! >/run/{name}.pid
        """
        shell(f"unshare --mount --net sh -ec {shlex.quote(boot)}; ip link set {name} master lan up")


def set_up_cluster() -> None:
    steps = ("umask", "CN=piccolo-ca", "subjectAltName", "for node in")
    shell(at("db1", "".join(map(example, steps))))
    for name in ("db1", "db2", "db3"):
        shell(at(name, example("--now piccolo\n")))
    eventually(example("piccolo status"), "members  3 alive")
    status = shell(at("db1", "piccolo status -o json --config /etc/piccolo.toml"))
    assert not json.loads(status).get("security_warnings"), status
    assert shell(at("db1", example("ACL SETUSER"))).split() == ["OK"] * 5


def connect_clients() -> list[Any]:
    shell("mkdir /etc/piccolo; cp /db1/etc/piccolo/ca.crt /etc/piccolo")
    page: dict[str, Any] = {}
    exec(example("import redis"), page)
    with pytest.raises(redis.ConnectionError, match="IP address mismatch"):
        redis.Redis(ADDRESSES["db1"], 7379, retry=None, **page["login"]).ping()
    with pytest.raises(redis.exceptions.NoPermissionError):
        page["plain"].flushall()
    return [page[name] for name in ("plain", "cluster", "sentinel")]


def reaches_all_keys(client: Any) -> bool:
    try:
        return all(client.set(key, key) and client.get(key) == key.encode() for key in KEYS)
    except redis.RedisError as error:
        print(error)
        return False


def check_own_programs() -> None:
    """Each gets one name, and discovers the other nodes."""
    gateway = f"cerializer --nodes db2:7379 --node-user admin --node-password {PASSWORD} {CA}"
    shell(at("db1", f"{gateway} >/var/log/cerializer 2>&1 &"))
    eventually(f"curl -sf 127.0.0.1:8080/v1/kv/{KEYS[0]}", KEYS[0])
    values = shell(at("db1", f"curl -sf '127.0.0.1:8080/v1/kv/{{{','.join(KEYS)}}}'"))
    assert all(key in values for key in KEYS), values
    assert "TLS" not in shell("grep -v INFO /db1/var/log/cerializer || true")
    for target in ("rediss://db2:7379", "rediss+cluster://db2:7382", "capnps://db2:7379"):
        shell(at("db1", f"loadgen run {target} -n 200 -c 2 --user admin -a {PASSWORD} {CA}"))


def check_commands_at_an_ip_address() -> None:
    by_address = f"piccolo status --admin-token /etc/piccolo/admin.token {CA}"
    for flag in ("", "--tls-server-name other"):
        assert "not for 127.0.0.1" in attempt(at("db1", f"{by_address} {flag}")).stdout
    assert attempt(at("db1", f"{by_address} --tls-server-name db1:7381")).returncode == 2
    shell(at("db1", f"{by_address} --tls-server-name db1"))
    shell(at("db1", "piccolo status --config <(grep -v ^host /etc/piccolo.toml)"))


def add_node() -> None:
    issue = example("subjectAltName").replace("DNS:db3", "DNS:db3,DNS:db4")
    shell(at("db1", issue + example("for node in").replace("db2 db3", "db4")))
    shell(at("db4", example("--now piccolo\n")))
    eventually(example("piccolo status"), "members  4 alive")


def check_backups() -> None:
    output = shell(at("db1", example("BACKUP_LOCATION")))
    assert "warning" not in output, output
    shell(at("db1", "systemctl enable --now piccolo-recorder"))
    eventually("piccolo restore /var/lib/piccolo-backup/ --list", RECORDED)


def main() -> None:
    install()
    create_machines()
    try:
        set_up_cluster()
        plain, cluster, sentinel = connect_clients()
        assert all(map(reaches_all_keys, (plain, cluster, sentinel)))
        check_own_programs()
        check_commands_at_an_ip_address()
        add_node()
        assert reaches_all_keys(cluster), "it follows MOVED to the new node"
        master, _ = sentinel.connection_pool.get_master_address()
        shell(at(master, "kill -KILL $(cat /var/piccolo.pid)"))
        assert until(PATIENCE, lambda: reaches_all_keys(sentinel) and reaches_all_keys(cluster))
        check_backups()
    except Exception:
        print(attempt("tail /db*/var/log/*").stdout)
        raise


if __name__ == "__main__":
    if not is_isolated():
        os.execvp(ISOLATED[0], [*ISOLATED, sys.executable, "-m", __spec__.name])
    main()
