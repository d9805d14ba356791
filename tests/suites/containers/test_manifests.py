"""The plain manifests in deploy/kubernetes."""

import pytest
import redis

from tests.harness.project import ROOT
from tests.suites.containers.data import PASSWORD, client_options, credentials, has_keys, write_keys
from tests.suites.containers.sandbox import shell, succeeds, wait

FOLDER = ROOT / "deploy/kubernetes"
STATUS = "kubectl exec piccolo-0 -- piccolo status --check"
HEALTHY = f"kubectl wait pod/piccolo-{{0,1,2}} --for=condition=Ready; {STATUS}"


@pytest.mark.parametrize("has_tls", [False, True], ids=["clear", "tls"])
def test_the_keys_survive_the_replacement_of_all_pods(namespace: str, has_tls: bool) -> None:
    host = f"piccolo.{namespace}.svc.cluster.local"
    folder = credentials(f"DNS:{host}", "IP:127.0.0.1")
    shell(f"""
        cd {folder}
        kubectl create secret generic piccolo --from-file=password,cluster.key,admin.token
        kubectl create secret generic piccolo-tls --from-file=tls.crt,tls.key,ca.crt
        kubectl apply {"-k" if has_tls else "-f"} '{FOLDER}'
    """)
    options = client_options(PASSWORD, folder / "ca.crt" if has_tls else None)
    wait("a healthy cluster", lambda: succeeds(HEALTHY))
    write_keys(redis.Redis(host, 7379, **options))
    for command in (STATUS, "kubectl logs piccolo-0"):
        assert ("unprotected: " in shell(command)) != has_tls

    for command in (f"'{FOLDER}/rolling-restart'", "kubectl delete pods --all"):
        shell(command)
        wait("a healthy cluster", lambda: succeeds(HEALTHY))
        assert has_keys(redis.Redis(host, 7379, **options))
