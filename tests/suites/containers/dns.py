"""Serves the DNS names of Services and their pods with dnsmasq, since CoreDNS is not packaged."""

import json
import signal
import subprocess
import threading
from collections.abc import Iterator
from typing import Any

from tests.suites.containers import sandbox

HOSTS = sandbox.STATE / "hosts"


def start(address: str) -> None:
    HOSTS.mkdir()
    server = sandbox.start(f"""dnsmasq --no-daemon --conf-file=/dev/null --no-hosts --no-resolv
        --local=/#/ --addn-hosts={HOSTS} --listen-address={address} --bind-interfaces""")
    for path in ("/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices"):
        threading.Thread(target=_follow, args=(path, server), daemon=True).start()


def _follow(path: str, server: subprocess.Popen[bytes]) -> None:
    query = "watch=true&resourceVersion=0&timeoutSeconds=86400"
    command = ["kubectl", "get", "--raw", f"{path}?{query}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as watch:
        for event in map(json.loads, watch.stdout or ()):
            metadata = event["object"]["metadata"]
            records = () if event["type"] == "DELETED" else _records(event["object"])
            domain = f"{metadata['namespace']}.svc.cluster.local"
            # dnsmasq skips hidden files, so it never reads half of one.
            draft = HOSTS / f".{metadata['uid']}"
            draft.write_text("".join(f"{address} {name}.{domain}\n" for address, name in records))
            draft.rename(HOSTS / metadata["uid"])
            server.send_signal(signal.SIGHUP)


def _records(item: Any) -> Iterator[tuple[str, str]]:
    labels = item["metadata"].get("labels", {})
    if item["kind"] == "Service":
        if item["spec"]["clusterIP"] != "None":
            yield item["spec"]["clusterIP"], item["metadata"]["name"]
    elif "service.kubernetes.io/headless" in labels:
        service = labels["kubernetes.io/service-name"]
        for endpoint in item["endpoints"] or ():
            if endpoint["conditions"]["ready"]:
                yield endpoint["addresses"][0], service
                yield endpoint["addresses"][0], f"{endpoint['hostname']}.{service}"
