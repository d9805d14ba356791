"""Upgrades from the released chart, and upgrades that go wrong, under `loadgen verify`."""

import os
import re
from pathlib import Path

import pytest

from tests.harness.project import ROOT, VERSION
from tests.suites.containers import image, kubernetes
from tests.suites.containers.data import has_keys, write_keys
from tests.suites.containers.kubernetes import get
from tests.suites.containers.release import CHART, Release
from tests.suites.containers.sandbox import STATE, attempt, shell, succeeds, wait


def identities() -> set[str]:
    objects = get("statefulsets,deployments,services,persistentvolumeclaims")["items"]
    return {one["metadata"]["uid"] for one in objects}


def test_a_release_of_the_last_version_keeps_its_objects_keys_and_users(namespace: str) -> None:
    old_image = f"docker.io/library/piccolo:{image.RELEASED_COMMIT}"
    image.build(Path(os.environ["RELEASED_PROGRAMS"]), old_image)
    kubernetes.load(old_image)
    shell(f"git -C '{ROOT}' archive {image.RELEASED_COMMIT} deploy | tar -x -C {STATE}")
    old_chart = STATE / CHART.relative_to(ROOT)
    release = Release(namespace, chart=old_chart, image=old_image, tls={"enabled": True})
    write_keys(release.client())
    release.client().execute_command("ACL", "SETUSER", "own", "on", ">secret", "~*", "+@read")
    before = identities()

    with release.verified(is_planned=True), release.serving_rest():
        # The first upgrade has neither the new defaults nor the new image.
        for name in (old_image, image.NAME):
            shell(f"helm upgrade db '{CHART}' --reuse-values --wait --set image={name}")
            release.test()
    assert VERSION in shell("kubectl exec db-0 -- piccolo --version")
    assert identities() == before
    assert has_keys(release.client(username="own", password="secret"))


def test_after_a_rollback_the_waiting_pod_names_the_broken_one(namespace: str) -> None:
    release = Release(namespace)
    write_keys(release.client())
    only_one_fits = int(get("node worker")["status"]["allocatable"]["cpu"]) * 1000 // 2

    def advice() -> list[str]:
        return re.findall(r"run `(kubectl delete pod .*?)`", attempt("kubectl logs db-2").stdout)

    with release.verified(is_planned=True), release.serving_rest():
        request = f"resources.requests.cpu={only_one_fits}m"
        shell(f"helm upgrade db '{CHART}' --reuse-values --set {request}")
        unschedulable = "kubectl wait pod/db-1 --for=condition=PodScheduled=false --timeout=5s"
        wait("a pod that does not fit", lambda: succeeds(unschedulable))
        shell("helm rollback db")
        wait("the advice", advice)
        assert advice()[-1] == f"kubectl delete pod db-1 -n {namespace}"
        shell(f"kubectl delete pod db-1 -n {namespace}")
        shell("kubectl rollout status statefulset/db --timeout=5m")
        release.test()
    assert has_keys(release.client())


def test_one_upgrade_moves_to_fewer_and_larger_pods(namespace: str) -> None:
    release = Release(namespace, replicas=5, settings={"max-memory": "24m"})
    # More than one pod can hold, as each of three pods has to.
    batches = [{f"k{batch}:{key}": "x" * 2000 for key in range(100)} for batch in range(130)]
    client = release.client()
    for batch in batches:
        client.mset(batch)
    with release.verified(is_planned=True), release.serving_rest():
        release.upgrade(replicas=3, settings={"max-memory": "100m"})
        wait("the end of two pods", lambda: len(release.pod_ids()) == 3)
    assert [member["state"] for member in release.members()] == ["alive"] * 3
    assert all(client.mget(list(batch)) == list(batch.values()) for batch in batches)


def test_an_impossible_upgrade_changes_nothing(namespace: str) -> None:
    release = Release(namespace, replicas=1, persistence={"size": "1024Mi"})
    for values, message in (
        ({"persistence": {"size": "20Gi"}}, f"kubectl -n {namespace} delete statefulset"),
        ({"persistence": {"enabled": False}}, "fixed at installation"),
        ({"persistence": {"storageClass": "other"}}, "fixed at installation"),
        ({"rotation": {"password": "switch"}}, "rotation.password=prepare"),
    ):
        with pytest.raises(AssertionError, match=message):
            release.upgrade(rest={"replicas": 1}, **values)
    assert get("deployment db-rest")["spec"]["replicas"] == 2

    # With a missing image, this step never reaches all pods.
    values_of_step = "image=missing,imagePullPolicy=Never,rotation.password=prepare"
    shell(f"helm upgrade db '{CHART}' --reuse-values --set {values_of_step}")
    with pytest.raises(AssertionError, match="is in progress"):
        release.upgrade(rotation={"password": "switch"})


def test_the_storage_class_cannot_be_cleared(namespace: str) -> None:
    command = f"helm upgrade --install db '{CHART}' --set image=a,replicas=0,rest.enabled=false"
    shell(f"{command},persistence.storageClass=fast")
    assert "fixed at installation" in attempt(command).stderr
