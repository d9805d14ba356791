"""Types the commands of three-machines.md, and then replaces all three machines. Needs root,
Prometheus, and the Python that has redis-py.

Each machine has its own name, network, /etc, /var, /run and home. Scripts stand in for ssh, scp and
systemctl and journalctl, and /etc/hosts for DNS.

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

PAGES = "".join(
    (ROOT / f"docs/operations/{name}.md").read_text()
    for name in ("three-machines", "autoscaling", "tls")
)
GATEWAY = "api.example"
ADDRESSES = {GATEWAY: "10.0.0.8"} | {f"db{number}": f"10.0.0.{number}" for number in range(1, 7)}
REPLACEMENTS = {"db1": ("db4", "a"), "db2": ("db5", "b"), "db3": ("db6", "c")}
KEYS = [f"shop:{number}" for number in range(50)]
CA = "--tls-ca production/ca.crt"

SSH = """
machine=$(cat /lab/$1.pid); shift
exec nsenter --target $machine --mount --net --uts --root --wd env -i PATH=$PATH bash -ec "$*"
"""
SCP = """
cp "$1" "$2" "/${3%:}/home/"
"""
SYSTEMCTL = """
case "$*" in
  "enable --now "*.timer) test -f /etc/systemd/system/$3 ;;
  "enable "*) test -f /etc/systemd/system/$2.service ;;
  daemon-reload | "show "*) ;;
  "restart "*)
    while ! systemctl is-failed --quiet $2; do kill $(cat /run/$2.pid); sleep 0.5; done
    variables=$(cat /run/systemd/system/$2.service.d/* 2>/dev/null | sed -n 's/^Environment=//p')
    env $variables sh -e /lab/$2.service >>/var/log/$2 2>&1 &
    echo $! >/run/$2.pid ;;
  "is-failed --quiet "*) ! grep -qs '^State:.[^Z]' /proc/$(cat /run/$3.pid 2>&-)/status ;;
  "start "*) sh -e /lab/$2.service ;;
  *) exit 1 ;;
esac
"""
JOURNALCTL = """
cat /var/log/cerializer /var/log/piccolo 2>/dev/null || true
"""


def example(containing: str) -> str:
    [block] = [it for it in re.findall(r"```\w+\n(.*?)```", PAGES, re.S) if containing in it]
    return block


def at(machine: str, script: str) -> str:
    return f"ssh {machine} {shlex.quote(script)}"


def typed(script: str) -> str:
    """Runs a script in the operator's shell, which has the folder of `piccolo init`."""
    return shell(at("db1", script))


def eventually(script: str, *texts: str) -> str:
    """Repeats a script in the operator's shell until it succeeds and prints the texts."""
    runs = []

    def is_printed() -> bool:
        runs.append(attempt(at("db1", script)))
        return runs[-1].returncode == 0 and all(text in runs[-1].stdout for text in texts)

    assert until(PATIENCE, is_printed), runs[-1]
    return runs[-1].stdout


def install() -> None:
    assert example("cargo-deb") in (ROOT / "docs/start/installing.md").read_text()
    steps = by_hand()
    # redis-py imports some modules only when it connects.
    kept = {it: it for it in ("/etc/ssl", *map(sysconfig.get_path, ("stdlib", "purelib")))}
    enter({"/target/release": PICCOLO.parent, "/deploy": ROOT / "deploy", **kept})
    shell(f"{steps}install target/release/loadgen /usr/local/bin/; mkdir /lab")
    for unit in Path("/etc/systemd/system").glob("*.service"):
        Path("/lab", unit.name).write_text(units.script(unit))
    for name, script in {
        "ssh": SSH,
        "scp": SCP,
        "systemctl": SYSTEMCTL,
        "journalctl": JOURNALCTL,
    }.items():
        Path("/usr/local/bin", name).write_text(f"#!/bin/sh{script}")
        Path("/usr/local/bin", name).chmod(0o755)


def create_machines() -> None:
    shell("ip link add lan type bridge; ip address add 10.0.0.9/24 dev lan; ip link set lan up")
    shell("echo multi on >/etc/host.conf")
    for name, address in ADDRESSES.items():
        boot = f"""
            mkdir -p /{name}/home /{name}/run/systemd/system; cp -a /etc /var /{name}
            for folder in etc var run; do mount --bind /{name}/$folder /$folder; done
            hostname {name}; cd /{name}/home
            ip link add eth0 type veth peer {name} netns 1
            ip address add {address}/24 dev eth0; ip link set eth0 up; ip link set lo up
            sleep infinity >&- 2>&- &
            echo $! >/lab/{name}.pid
        """
        shell(f"unshare --mount --net --uts sh -ec {shlex.quote(boot)}")
        shell(f"ip link set {name} master lan up")


def publish(nodes: list[str]) -> None:
    """Points the cluster's name at these machines. No node's own name resolves elsewhere."""
    records = [f"{ADDRESSES[name]} db.example" for name in nodes]
    common = "\n".join(["127.0.0.1 localhost", f"{ADDRESSES[GATEWAY]} {GATEWAY}", *records, ""])
    Path("/etc/hosts").write_text(common)
    for name in ADDRESSES:
        # As Debian's installer writes it.
        Path(f"/{name}/etc/hosts").write_text(f"{common}127.0.1.1 {name.split('.')[0]}\n")


def assert_all_is_well(machine: str, count: int) -> None:
    check = example("piccolo status --check --wait 120")
    status = eventually(at(machine, check), "all is well", f"members  {count} alive")
    assert "warning" not in status, status


def set_up_cluster() -> None:
    publish(["db1", "db2", "db3"])
    for step in ("piccolo init", "for machine in", "--bootstrap\n"):
        typed(example(step))
    assert_all_is_well("db1", 3)
    assert typed(example("ACL SETUSER")) == "OK"
    typed(example("gateway/install"))
    eventually(example("-X PUT -d hello"))
    assert "warning" not in typed(example("backup/install"))
    # On the host, which outlasts the machines.
    shell(f"cd /db1/home; {example('prometheus --config').strip()} >/var/log/prometheus 2>&1 &")


def connect_clients() -> list[Any]:
    os.chdir("/db1/home")
    page: dict[str, Any] = {}
    exec(example("import redis"), page)
    with pytest.raises(redis.exceptions.NoPermissionError):
        page["plain"].flushall()
    return [page[name] for name in ("plain", "cluster", "sentinel")]


def reaches_all_keys(client: Any) -> bool:
    try:
        return all(client.set(key, key) and client.get(key) == key.encode() for key in KEYS)
    except redis.RedisError as error:
        print(error)
        return False


def check_gateway() -> None:
    curl = "curl -sf --cacert production/ca.crt --oauth2-bearer $(cat production/gateway.token)"
    eventually(f"{curl} https://{GATEWAY}:8080/v1/kv/greeting", "hello")
    values = typed(f"{curl} 'https://{GATEWAY}:8080/v1/kv/{{{','.join(KEYS)}}}'")
    assert all(key in values for key in KEYS), values


def check_loadgen() -> None:
    login = f"-a $(cat production/node/password) {CA}"
    for scheme, port in {"rediss": 7379, "rediss+cluster": 7382, "capnps": 7379}.items():
        typed(f"loadgen run {scheme}://db.example:{port} -n 200 -c 2 --errors-max 0 {login}")


def check_commands_at_an_ip_address() -> None:
    token = "production/node/admin.token"
    by_address = f"piccolo status --admin 127.0.0.2:7381 --admin-token {token} {CA}"
    for flag in ("", "--tls-server-name other"):
        assert "not for 127.0.0.2" in attempt(at("db1", f"{by_address} {flag}")).stdout
    assert attempt(at("db1", f"{by_address} --tls-server-name db1:7381")).returncode == 2
    typed(f"{by_address} --tls-server-name db.example")


def check_empty_first_machine() -> None:
    """The machine that has created the cluster creates none after the loss of its disk."""
    shell(at("db1", "kill -KILL $(cat /run/piccolo.pid); rm -r /var/lib/piccolo"))
    shell(at("db1", "systemctl restart piccolo"))
    assert_all_is_well("db1", 3)


def replace_machines(clients: list[Any]) -> None:
    nodes = list(REPLACEMENTS)
    hook = example("give the names of the nodes")
    variables = (
        "ADMIN_ADDRESS=db.example:7381 PICCOLO_ADMIN_TOKEN=production/node/admin.token "
        "PICCOLO_TLS_CA=production/ca.crt"
    )
    for old, (new, zone) in REPLACEMENTS.items():
        nodes.append(new)
        publish(nodes)
        typed(example("db4 node/install").replace("db4", new).replace("zone a", f"zone {zone}"))
        assert_all_is_well(new, 4)
        typed(f"{variables} sh -c {shlex.quote(hook)} hook {old}")
        nodes.remove(old)
        publish(nodes)
        assert_all_is_well(new, 3)
        assert until(PATIENCE, lambda: all(map(reaches_all_keys, clients)))


def check_prometheus() -> None:
    def ask(path: str) -> Any:
        return json.loads(shell(f"curl -sf 127.0.0.1:9090/api/v1/{path}"))["data"]

    def targets() -> dict[str, str]:
        return {it["labels"]["instance"]: it["health"] for it in ask("targets")["activeTargets"]}

    def evaluations() -> list[str]:
        return [group["lastEvaluation"] for group in ask("rules")["groups"]]

    expected = dict.fromkeys([f"{GATEWAY}:8080", "db4", "db5", "db6"], "up")
    assert until(2 * PATIENCE, lambda: targets() == expected), targets()
    earlier = evaluations()
    assert until(2 * PATIENCE, lambda: not set(earlier) & set(evaluations()))
    assert until(2 * PATIENCE, lambda: not ask("alerts")["alerts"]), ask("alerts")
    past = ask("query --data-urlencode 'query=last_over_time(ALERTS[1h])'")["result"]
    assert all(it["metric"]["alertstate"] == "pending" for it in past), past


def check_backups() -> None:
    shell(at(GATEWAY, "systemctl start piccolo-backup; systemctl restart piccolo-recorder"))
    eventually(at(GATEWAY, "piccolo restore /var/lib/piccolo-backup/ --list"), RECORDED)


def check_gateway_certificate() -> None:
    served = f"openssl s_client -connect {GATEWAY}:8080 </dev/null 2>&- | openssl x509 -serial"
    former = typed(served)
    shell(at("db4", example("piccolo certificate")))
    assert until(PATIENCE, lambda: typed(served) != former)
    check_gateway()


def main() -> None:
    install()
    create_machines()
    try:
        set_up_cluster()
        clients = connect_clients()
        assert all(map(reaches_all_keys, clients))
        check_gateway()
        check_commands_at_an_ip_address()
        check_empty_first_machine()
        replace_machines(clients)
        check_gateway_certificate()
        shell(at(GATEWAY, "systemctl restart cerializer"))
        check_gateway()
        check_loadgen()
        check_backups()
        check_prometheus()
        master, _ = clients[2].connection_pool.get_master_address()
        [machine] = [name for name, address in ADDRESSES.items() if address == master]
        shell(at(machine, "kill -KILL $(cat /run/piccolo.pid)"))
        assert until(PATIENCE, lambda: all(map(reaches_all_keys, clients)))
    except Exception:
        print(attempt("tail /*/var/log/* /var/log/*").stdout)
        raise


if __name__ == "__main__":
    if not is_isolated():
        os.execvp(ISOLATED[0], [*ISOLATED, sys.executable, "-m", __spec__.name])
    main()
