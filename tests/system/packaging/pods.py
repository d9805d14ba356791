"""Runs the nodes of the Compose file or the Kubernetes manifest, each in a network namespace.

Arguments, variables, volumes and probes come from the file. As in a container engine, a restarted
node keeps its name and volume but gets a new address, and a name resolves only while its node runs.

  python3 -m tests.system.packaging.pods PROGRAMS compose|kubernetes FILE [TLS_PATCH]
"""

import itertools
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests.harness.certificates import issue, make_authority
from tests.harness.checks import Checks
from tests.harness.waiting import PATIENCE, until
from tests.system.packaging.system_folder import attempt, enter, shell

PASSWORD = "open-sesame"
# The user id in the Containerfile.
USER = 7379
KEYS = [f"key-{number}" for number in range(100)]


@dataclass
class Pod:
    name: str
    # The host name under which the other pods find it.
    full_name: str
    arguments: list
    variables: dict
    volume: str
    # A command that succeeds once the next pod may be replaced.
    probe: str
    address: str = ""
    process: subprocess.Popen = None

    def inside(self, command):
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        return f"nsenter --net=/run/{self.address} env {shlex.join(variables)} {command}"

    def is_ready(self):
        assert self.process.poll() is None, f"{self.name} has ended"
        return attempt(self.inside(self.probe.format(address=self.address))).returncode == 0

    def ask(self, command):
        ca = self.variables.get("PICCOLO_TLS_CA")
        flags = f"-h {self.address} -p 7379" + (f" --tls --cacert {ca}" if ca else "")
        return shell(f"REDISCLI_AUTH={PASSWORD} redis-cli {flags} {command}")


def patched(base: Any, patch: Any, key: str = "") -> Any:
    """Merges as Compose and kustomize do, for a patch that only adds to one container."""
    if key == "containers":
        return [patched(*pair) for pair in zip(base, patch, strict=True)]
    if isinstance(base, dict):
        return base | {name: patched(base.get(name), value, name) for name, value in patch.items()}
    return base + patch if isinstance(base, list) else patch


def write_secrets(folder: str) -> None:
    for name in ("cluster.key", "admin.token"):
        shell(f"openssl rand -hex 16 | install -D -g {USER} -m 440 /dev/stdin {folder}/{name}")


def write_certificate(folder: str) -> None:
    Path(folder).mkdir(exist_ok=True)
    make_authority(Path(folder))
    issue(Path(folder), "tls", ["DNS:piccolo", "IP:127.0.0.1"])
    shell(f"chown {USER} {folder}/tls.key")


def compose(documents):
    for name, service in documents[0]["services"].items():
        given = service["environment"].items()
        variables = {key: PASSWORD if value.startswith("${") else value for key, value in given}
        volume = service["volumes"][0].removeprefix(f"{name}:")
        for secrets in service["volumes"][1:]:
            write_secrets(secrets["target"])
            write_certificate(secrets["target"])
        shell(f"install -d -o {USER} -g {USER} -m 700 /volumes/{name}")
        health = shlex.join(service["healthcheck"]["test"][1:])
        probe = shlex.join(["sh", "-c", f"{health} && piccolo status --check"])
        yield Pod(name, name, service["command"], variables, volume, probe)


def kubernetes(documents):
    [nodes] = [one for one in documents if one["kind"] == "StatefulSet"]
    template = nodes["spec"]["template"]["spec"]
    [container] = template["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    group = template["securityContext"]["fsGroup"]
    write_secrets(mounts["secret"])
    if "tls" in mounts:
        write_certificate(mounts["tls"])
    asked = [container[kind]["httpGet"] for kind in ("startupProbe", "readinessProbe")]
    urls = [f"{it.get('scheme', 'HTTP')}://{{address}}:{it['port']}{it['path']}" for it in asked]
    # The kubelet verifies no certificate.
    probe = f"curl --fail --fail-early --insecure {' '.join(urls)}"
    for number in range(nodes["spec"]["replicas"]):
        name = f"{nodes['metadata']['name']}-{number}"
        variables = {
            variable["name"]: variable.get("value")
            or (name if "fieldRef" in variable["valueFrom"] else PASSWORD)
            for variable in container["env"]
        }
        shell(f"install -d -g {group} -m 2775 /volumes/{name} /volumes/{name}/lost+found")
        full_name = f"{name}.{nodes['spec']['serviceName']}"
        yield Pod(name, full_name, container["args"], variables, mounts["data"], probe)


class Engine:
    def __init__(self, pods):
        self.pods = pods
        self.numbers = itertools.count(2)
        shell("ip link add pods up type bridge; ip address add 10.73.79.1/24 dev pods")

    def start(self, pod):
        number = next(self.numbers)
        pod.address = f"10.73.79.{number}"
        network = f"/run/{pod.address}"
        shell(f"""
            mkdir -p {pod.volume}; touch {network}; unshare --net={network} true
            {pod.inside(f"ip link add eth0 type veth peer name pod{number} netns 1")}
            ip link set pod{number} up master pods
            {pod.inside(f"ip address add {pod.address}/24 dev eth0")}
            {pod.inside("ip link set eth0 up")}
            {pod.inside("ip link set lo up")}
        """)
        self.publish_names()
        node = f"setpriv --reuid {USER} --regid {USER} --clear-groups piccolo"
        script = f"""
            mount --bind /volumes/{pod.name} {pod.volume}
            mount --bind /run/{pod.name}.hosts /etc/hosts
            exec {pod.inside(node)} {shlex.join(pod.arguments)} 2>>/tmp/{pod.name}.log
        """
        pod.process = subprocess.Popen(["unshare", "--mount", "bash", "-ec", script])

    def replace(self, pods):
        for pod in pods:
            pod.process.terminate()
        for pod in pods:
            assert pod.process.wait(PATIENCE) == 0, f"{pod.name} did not end well"
            shell(pod.inside("ip link delete eth0"))
            pod.address = ""
        self.bring_up(pods)

    def bring_up(self, pods):
        for pod in pods:
            self.start(pod)
        for pod in pods:
            assert until(PATIENCE, pod.is_ready), f"{pod.name} does not get ready"

    def publish_names(self):
        running = [pod for pod in self.pods if pod.address]
        shared = "".join(f"{pod.address} {pod.full_name}\n" for pod in running)
        for pod in running:
            Path(f"/run/{pod.name}.hosts").write_text(f"{pod.address} {pod.name}\n{shared}")


def play(pods):
    def have_keys():
        return all(pod.ask(f"MGET {' '.join(KEYS)}").split() == KEYS for pod in pods)

    checks, engine = Checks(), Engine(pods)
    engine.bring_up(pods)
    pods[0].ask("MSET " + " ".join(f"{key} {key}" for key in KEYS))
    checks.holds(f"{len(pods)} nodes make one cluster", have_keys())
    for pod in reversed(pods):
        engine.replace([pod])
        checks.holds(f"{pod.name} is replaced, and all serve every key", have_keys())
    engine.replace(pods)
    checks.holds("all are replaced at once, and serve every key", have_keys())
    status = pods[0].inside("piccolo status --check")
    checks.holds("piccolo status says OK", until(PATIENCE, lambda: not attempt(status).returncode))
    is_protected = "PICCOLO_TLS_CA" in pods[0].variables
    log = Path(f"/tmp/{pods[0].name}.log").read_text()
    for what, text in (("piccolo status", attempt(status).stdout), ("the log", log)):
        checks.holds(f"{what} warns only without TLS", ("unprotected: " in text) != is_protected)
    checks.end()


def main():
    programs, kind, file, *patches = sys.argv[1:]
    documents = list(yaml.safe_load_all(Path(file).read_text()))
    for patch in patches:
        documents[-1] = patched(documents[-1], yaml.safe_load(Path(patch).read_text()))
    enter({"/usr/local/bin": programs})
    try:
        play(list({"compose": compose, "kubernetes": kubernetes}[kind](documents)))
    except AssertionError as fault:
        sys.exit(f"{attempt('tail -n 20 /tmp/*.log').stdout}\n{fault}")


if __name__ == "__main__":
    main()
