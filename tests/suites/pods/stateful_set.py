"""A StatefulSet of real nodes on loopback. Tests play the controller; nodes read this API."""

import contextlib
import json
import ssl
import subprocess
import threading
from collections.abc import Iterable, Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.harness.certificates import issue, make_authority
from tests.harness.nodes import PORT_FLAGS, READY_SECONDS_MAX, Node, Server
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until

PODS_MAX = 7
# As long as a real token, which exceeds the limit for an admin token.
TOKEN = "t" * 1200


class StatefulSet:
    def __init__(self, folder: Path) -> None:
        self.folder, self.replicas = folder, 0
        self.nodes: list[Node] = []
        # Whether each existing pod is terminating.
        self.pods: dict[int, bool] = {}
        # If not 0, the API answers every request with this status.
        self.failure = 0
        self.workers = [f"machine-{it}" for it in range(PODS_MAX)]
        self.grace_seconds = 86400
        # The pods that are unready, and were created from an earlier template.
        self.broken: set[int] = set()

    def document(self, path: str) -> object:
        if path == "/apis/apps/v1/namespaces/shop/statefulsets/db":
            selector = {"matchLabels": {"app": "db"}}
            spec = {"replicas": self.replicas, "selector": selector}
            return {"metadata": {}, "spec": spec, "status": {"updateRevision": "new"}}
        if path == "/api/v1/namespaces/shop/pods?labelSelector=app%3Ddb":
            return {"items": [_pod(self, *pod) for pod in self.pods.copy().items()]}
        if path.startswith("/api/v1/nodes/machine-"):
            return {"metadata": {"labels": {"rack": f"rack-{int(path[-1]) % 3}"}}}
        return None

    def create(self, *ordinals: int) -> None:
        for ordinal in ordinals:
            self.pods[ordinal] = False
            Server.start(self.nodes[ordinal])

    def delete(self, *ordinals: int) -> None:
        self.pods |= dict.fromkeys(ordinals, True)
        for ordinal in ordinals:
            self.nodes[ordinal].process.terminate()

    def await_exit(self, *ordinals: int) -> None:
        for ordinal in ordinals:
            assert self.nodes[ordinal].process.wait(READY_SECONDS_MAX) == 0
            del self.pods[ordinal]

    def kill(self, *ordinals: int) -> None:
        for ordinal in ordinals:
            self.nodes[ordinal].kill()
            del self.pods[ordinal]

    def scale(self, replicas: int) -> None:
        """Creates and deletes pods all at once, and waits until the cluster is OK."""
        self.replicas = replicas
        self.create(*(it for it in range(replicas) if it not in self.pods))
        surplus = [it for it in self.pods if it >= replicas]
        self.delete(*surplus)
        self.await_exit(*surplus)
        if replicas:
            self.await_ok()

    def restart_all(self) -> None:
        replicas = self.replicas
        self.scale(0)
        self.scale(replicas)

    def replace(self, *ordinals: int) -> None:
        """Creates each of these deleted pods again as soon as it has stopped."""
        for ordinal in ordinals:
            self.await_exit(ordinal)
            self.create(ordinal)

    def await_ok(self) -> None:
        for ordinal in self.pods:
            self.nodes[ordinal].await_ready()
        expected = {f"db-{it}" for it in self.pods}
        assert until(PATIENCE, lambda: self.zones().keys() == expected), self.zones()
        if self.replicas >= self.nodes[0].replicas():
            assert self.check(wait=PATIENCE) == 0

    def check(self, wait: int) -> int:
        admin = f"--admin=127.0.0.1:{self.nodes[0].ports['admin']}"
        return subprocess.call([PICCOLO, "status", "--check", f"--wait={wait}", admin])

    def zones(self) -> dict[str, str]:
        """The zone of each member that has not left."""
        members = json.loads(self.nodes[0].admin("/v1/cluster/members")[1])
        return {it["name"]: it["zone"] for it in members if it["state"] != "left"}

    def await_status(self, text: str) -> None:
        command = [str(PICCOLO), "status", f"--admin=127.0.0.1:{self.nodes[0].ports['admin']}"]

        def status() -> str:
            return subprocess.run(command, capture_output=True, text=True, check=False).stdout

        assert until(READY_SECONDS_MAX, lambda: text in status()), status()

    def await_log(self, ordinal: int, text: str) -> None:
        assert until(PATIENCE, lambda: text in self.nodes[ordinal].log.read_text()), text

    def started(self) -> Iterable[Node]:
        return (node for node in self.nodes if node.log.exists())


@contextlib.contextmanager
def stateful_set(folder: Path, has_disks: bool, flags: Sequence[str] = ()) -> Iterator[StatefulSet]:
    """A set without pods."""
    db = StatefulSet(folder)
    with contextlib.ExitStack() as stack:
        api_port = stack.enter_context(_api_server(db))
        ports = [stack.enter_context(reserved_ports(len(PORT_FLAGS))) for _ in range(PODS_MAX)]
        seeds = ",".join(f"127.0.0.1:{it[PORT_FLAGS.index('peer')]}" for it in ports[:3])
        serve = ["env", "KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={api_port}"]
        serve += [str(PICCOLO), "serve", "--stateful-set=db", f"--service-account-dir={folder}"]
        serve += [f"--join={seeds}", "--expect=3", "--shards=1", "--pin=off", *flags]
        for ordinal, own_ports in enumerate(ports):
            disk = [f"--data-dir={folder}/db-{ordinal}"] if has_disks else []
            db.nodes.append(Node(f"db-{ordinal}", serve + disk, own_ports, folder))
        try:
            yield db
        finally:
            for node in db.started():
                node.kill()
                node.show_log()


def _pod(db: StatefulSet, ordinal: int, is_terminating: bool) -> object:
    is_broken = ordinal in db.broken
    labels = {"controller-revision-hash": "old" if is_broken else "new"}
    metadata: dict[str, object] = {"name": f"db-{ordinal}", "labels": labels}
    if is_terminating:
        metadata["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        metadata["deletionGracePeriodSeconds"] = db.grace_seconds
    status = {"conditions": [{"type": "Ready", "status": str(not is_broken)}]}
    return {"metadata": metadata, "spec": {"nodeName": db.workers[ordinal]}, "status": status}


@contextlib.contextmanager
def _api_server(db: StatefulSet) -> Iterator[int]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            document = db.document(self.path)
            is_known = self.headers["Authorization"] == f"Bearer {TOKEN}"
            body = json.dumps(document).encode()
            self.send_response_only(db.failure or (200 if document else 404) if is_known else 401)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    (db.folder / "token").write_text(TOKEN)
    (db.folder / "namespace").write_text("shop")
    make_authority(db.folder)
    issue(db.folder, "api", ["IP:127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(db.folder / "api.crt", db.folder / "api.key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
