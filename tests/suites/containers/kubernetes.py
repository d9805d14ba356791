"""Kubernetes in the sandbox: one worker, RBAC, Services and local volumes."""

import json
import secrets
from pathlib import Path
from typing import Any

from tests.harness.certificates import issue, make_authority
from tests.suites.containers import dns, image, sandbox
from tests.suites.containers.sandbox import RUNC, STATE, shell, succeeds, wait

# The worker's address on the bridge of the pods.
WORKER = "10.73.0.1"
ZONE = "zone-a"
SERVICES = "10.79.0.0/24"
API_SERVICE = "10.79.0.1"
CONFIG = STATE / ".kube/config"
# A volume is used only once.
VOLUMES = 60


def start() -> None:
    """Does nothing if Kubernetes is running."""
    if CONFIG.exists():
        return
    # A bridge without a fixed MAC address changes it whenever its ports change.
    shell(f"""
        ip link add pods up address 02:00:00:00:73:01 type bridge
        ip address add {WORKER}/24 dev pods
        ip route add {SERVICES} dev pods
    """)
    _start_control_plane()
    _start_worker()
    dns.start(WORKER)
    Path("/etc/resolv.conf").write_text(f"nameserver {WORKER}\n")
    create(*map(_volume, range(VOLUMES)))
    wait("the worker", lambda: succeeds("kubectl wait node/worker --for=condition=Ready"))


def get(what: str) -> Any:
    return json.loads(shell(f"kubectl get {what} --output json"))


def create(*objects: object) -> None:
    shell("kubectl create --validate=false -f -", "\n".join(map(json.dumps, objects)))


def load(image_name: str) -> None:
    shell(f"podman save {image_name} | ctr --namespace k8s.io images import -")


def _start_control_plane() -> None:
    make_authority(STATE)
    issue(STATE, "api", [f"IP:{WORKER}", f"IP:{API_SERVICE}", "DNS:kubernetes.default.svc"])
    token = secrets.token_hex()
    (STATE / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    sandbox.start("etcd --unsafe-no-fsync")
    sandbox.start(f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379
        --advertise-address={WORKER} --service-cluster-ip-range={SERVICES}
        --tls-cert-file=api.crt --tls-private-key-file=api.key
        --authorization-mode=RBAC --token-auth-file=tokens.csv --service-account-issuer=sandbox
        --service-account-key-file=api.crt --service-account-signing-key-file=api.key
        --kubelet-preferred-address-types=InternalIP""")
    shell(f"""
        kubectl config set-cluster sandbox --server=https://{WORKER}:6443 \\
          --certificate-authority={STATE}/ca.crt
        kubectl config set-credentials admin --token={token}
        kubectl config set-context sandbox --cluster=sandbox --user=admin
        kubectl config use-context sandbox
    """)
    wait("the API server", lambda: succeeds("kubectl get --raw /readyz"))
    flags = f"--kubeconfig={CONFIG} --leader-elect=false --secure-port=0"
    sandbox.start(f"kube-scheduler {flags}")
    sandbox.start(f"""kube-controller-manager {flags} --root-ca-file=ca.crt --kube-api-qps=200
        --flex-volume-plugin-dir={STATE}/plugins""")


def _start_worker() -> None:
    routes = [{"dst": SERVICES, "gw": WORKER}]
    addresses = {"type": "host-local", "subnet": "10.73.0.0/24", "routes": routes}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True}
    network = {"cniVersion": "0.4.0", "name": "pods", "ipam": addresses, **bridge}
    (STATE / "cni").mkdir()
    (STATE / "cni/pods.conf").write_text(json.dumps(network))
    (STATE / "containerd.toml").write_text(f"""
        version = 2
        [plugins."io.containerd.internal.v1.opt"]
        path = "{STATE}/opt"
        [plugins."io.containerd.grpc.v1.cri"]
        disable_apparmor = true
        disable_cgroup = true
        restrict_oom_score_adj = true
        sandbox_image = "{image.PAUSE}"
        cni = {{conf_dir = "{STATE}/cni", bin_dir = "/usr/lib/cni"}}
        containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
        containerd.runtimes.runc.options.BinaryName = "{RUNC}"
    """)
    sandbox.start("containerd --config containerd.toml")
    for name in (image.PAUSE, image.NAME):
        load(name)
    # The feature gate lets the kubelet go on when it cannot change a setting of the machine.
    sandbox.start(f"""kubelet --kubeconfig={CONFIG} --hostname-override=worker --node-ip={WORKER}
        --node-labels=topology.kubernetes.io/zone={ZONE} --volume-plugin-dir={STATE}/plugins
        --cluster-dns={WORKER} --cluster-domain=cluster.local
        --feature-gates=KubeletInUserNamespace=true --oom-score-adj=0 --fail-swap-on=false
        --max-open-files={image.OPEN_FILES_MAX} --cgroups-per-qos=false --enforce-node-allocatable=
        --eviction-hard=nodefs.available<1Gi --image-gc-high-threshold=100""")
    # With these zeros, kube-proxy leaves the settings of connection tracking alone.
    sandbox.start(f"""kube-proxy --kubeconfig={CONFIG} --hostname-override=worker --masquerade-all
        --oom-score-adj=0 --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0
        --conntrack-tcp-timeout-close-wait=0""")


def _volume(number: int) -> object:
    path = STATE / f"volumes/{number}"
    (path / "lost+found").mkdir(parents=True)
    worker = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["worker"]}
    spec = {
        "local": {"path": str(path)},
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "10Gi"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [worker]}]}},
    }
    metadata = {"name": f"local-{number}"}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}
