"""A release of the Helm chart, driven as the guide describes."""

import base64
import json
import signal
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import redis

from tests.harness.project import ROOT
from tests.suites.containers import image
from tests.suites.containers.data import client_options
from tests.suites.containers.kubernetes import get
from tests.suites.containers.sandbox import STATE, attempt, shell, succeeds, wait

CHART = ROOT / "deploy/helm/piccolo"
NODES = "pods --selector app.kubernetes.io/component=node"


def secret(name: str, key: str) -> str:
    return base64.b64decode(get(f"secret {name}")["data"][key]).decode()


class Release:
    def __init__(
        self, namespace: str, name: str = "db", chart: Path = CHART, **values: Any
    ) -> None:
        self.namespace, self.name = namespace, name
        self.host = f"{name}.{namespace}.svc.cluster.local"
        self._helm("install", {"image": image.NAME} | values, chart)
        self.secret = values.get("existingSecret", name)
        self.password = secret(self.secret, "password")
        self.authority: Path | None = None
        if tls := values.get("tls"):
            self.trust(tls.get("existingSecret", f"{name}-tls"))

    def trust(self, tls_secret: str) -> None:
        self.authority = STATE / f"{self.host}.crt"
        self.authority.write_text(secret(tls_secret, "ca.crt"))

    def upgrade(self, **values: Any) -> None:
        self._helm("upgrade --reset-then-reuse-values", values)

    def test(self) -> None:
        shell(f"helm test {self.name} --logs")

    def client(self, **options: Any) -> redis.Redis:
        options = client_options(self.password, self.authority) | options
        return redis.Redis(self.host, 7379, **options)

    def accepts(self, user: str, password: str) -> bool:
        try:
            return bool(self.client(username=user, password=password).ping())
        except redis.AuthenticationError:
            return False

    def rest(self, key: str, token: str = "") -> str:
        url = (f"--cacert {self.authority} " if self.authority else "") + self._rest_url(key)
        token = token or secret(self.secret, "rest.token")
        return shell(f"curl -sS --fail --retry 5 --retry-connrefused --oauth2-bearer {token} {url}")

    def restore(self, arguments: str) -> str:
        return shell(f"kubectl exec deploy/{self.name}-backup -- piccolo restore {arguments}")

    def members(self) -> list[Any]:
        members = json.loads(shell(f"kubectl exec {self.name}-0 -- piccolo members -o json"))
        return [member for member in members if member["state"] != "left"]

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in get(NODES)["items"]}

    def evict(self, pod: str) -> bool:
        """Asks as a drain does, and returns whether the disruption budget allowed it."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}/eviction"
        result = attempt(f"kubectl create --raw {path} -f -", json.dumps(eviction))
        assert result.returncode == 0 or "TooManyRequests" in result.stderr, result.stderr
        return result.returncode == 0

    def wait_until_replaced(self, old_ids: set[str]) -> None:
        wait("new pods", lambda: not old_ids & self.pod_ids())
        wait("ready pods", lambda: succeeds(f"kubectl wait {NODES} --for=condition=Ready"))
        self.test()

    @contextmanager
    def verified(self, is_planned: bool) -> Iterator[None]:
        """Runs `loadgen verify` through the Service. A planned change may cause no error."""
        command = f"""nice loadgen verify {self.host}:7379 --password {self.password} -c 2
            --model register,counter,queue,transfer --keys 200 --duration 60m --format json"""
        if self.authority:
            command += f" --tls --tls-ca {self.authority}"
        with subprocess.Popen(command.split(), stdout=subprocess.PIPE) as load:
            try:
                yield
            finally:
                load.send_signal(signal.SIGINT)
                output = load.communicate()[0]
                print(*output.decode().split())
        assert load.returncode == 0
        counts = json.loads(output)
        assert not is_planned or counts["errors"] == counts["refused"] == 0

    @contextmanager
    def serving_rest(self) -> Iterator[None]:
        """Writes and reads on new connections, without retries. No request may fail."""
        headers = {"Authorization": f"Bearer {secret(self.secret, 'rest.token')}"}
        context = ssl.create_default_context(cafile=self.authority)
        stopped, failures = threading.Event(), list[str]()

        def send(method: str, key: str, body: bytes | None = None) -> bytes:
            request = Request(self._rest_url(key), body, headers, method=method)
            with urlopen(request, context=context, timeout=30) as response:
                return bytes(response.read())

        def probe() -> int:
            count = 0
            while not stopped.wait(0.1):
                count += 1
                key, value = f"probe:{count % 100}", str(count).encode()
                try:
                    send("PUT", key, value)
                    assert send("GET", key) == value
                except OSError as error:
                    failures.append(f"{time.strftime('%X')} {error}")
            return count

        with ThreadPoolExecutor() as threads:
            probes = threads.submit(probe)
            try:
                yield
            finally:
                stopped.set()
        print(f"REST: {len(failures)} of {probes.result()} writes with a read failed", *failures)
        assert probes.result() and not failures

    def _rest_url(self, key: str) -> str:
        scheme = "https" if self.authority else "http"
        return f"{scheme}://{self.name}-rest.{self.namespace}.svc.cluster.local:8080/v1/kv/{key}"

    def _helm(self, command: str, values: dict[str, Any], chart: Path = CHART) -> None:
        start = time.monotonic()
        shell(f"helm {command} {self.name} '{chart}' --wait --values -", json.dumps(values))
        self.test()
        print(f"helm {command.split()[0]} {values}: {time.monotonic() - start:.0f} s", flush=True)
