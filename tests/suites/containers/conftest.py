import secrets
from collections.abc import Iterator

import pytest

from tests.suites.containers import kubernetes, s3
from tests.suites.containers.sandbox import attempt, shell, succeeds, wait

DIAGNOSIS = """
kubectl get pods --output wide
kubectl events --types Warning | tail -n 20
kubectl logs --selector '!none' --prefix --tail 30 --ignore-errors
"""


@pytest.fixture
def namespace() -> Iterator[str]:
    """A new namespace under Pod Security `restricted`, as the default of kubectl and helm."""
    kubernetes.start()
    name = f"test-{secrets.token_hex(3)}"
    shell(f"""
        kubectl create namespace {name}
        kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context --current --namespace {name}
    """)
    wait("the service account", lambda: succeeds("kubectl get serviceaccount default"))
    yield name
    # pytest shows this only after a failure.
    print(attempt(DIAGNOSIS).stdout)
    shell("""
        kubectl delete statefulsets,deployments,cronjobs,jobs --all
        kubectl delete pods --all --now --wait=false
        kubectl config set-context --current --namespace default
    """)


@pytest.fixture
def location(namespace: str) -> Iterator[str]:
    """An empty prefix, whose credentials are in the Secret `s3`."""
    s3.start()
    variables = "\n".join(f"{name}={value}" for name, value in s3.VARIABLES.items())
    shell("kubectl create secret generic s3 --from-env-file /dev/stdin", variables)
    yield f"s3://{s3.BUCKET}/{namespace}/"
    s3.stop()
