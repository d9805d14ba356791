"""The chart's cluster through planned changes and failures, under `loadgen verify`."""

import time
from functools import partial

import pytest

from tests.suites.containers.data import has_keys, write_keys
from tests.suites.containers.kubernetes import get
from tests.suites.containers.release import NODES, Release
from tests.suites.containers.sandbox import shell, wait

UNREADY_SECONDS_MAX = 15


@pytest.fixture
def release(namespace: str) -> Release:
    release = Release(namespace)
    write_keys(release.client())
    return release


def test_scaling_takes_only_the_number_of_replicas(release: Release) -> None:
    first_pods = release.pod_ids()
    with release.verified(is_planned=True):
        for replicas in (6, 3, 5):
            release.upgrade(replicas=replicas)
            assert [member["state"] for member in release.members()] == ["alive"] * replicas
    assert first_pods < release.pod_ids()

    # No slot may wait for the pod that was scaled away.
    with release.verified(is_planned=False):
        old_pods = release.pod_ids()
        shell(f"kubectl delete {NODES} --wait=false")
        release.wait_until_replaced(old_pods)
    assert has_keys(release.client())
    assert release.rest("key:7") == "7"


def test_an_upgrade_and_evictions_cause_only_reconnects(release: Release) -> None:
    with release.verified(is_planned=True):
        old_pods = release.pod_ids()
        release.upgrade(settings={"clients-max": 2000})
        assert not old_pods & release.pod_ids()

        old_pods = release.pod_ids()
        for pod in ("db-0", "db-1", "db-2"):
            wait(f"the eviction of {pod}", partial(release.evict, pod))
        release.wait_until_replaced(old_pods)
    assert has_keys(release.client())
    assert release.client().config_get("maxclients") == {"maxclients": "2000"}


def test_a_pod_that_is_cut_off_turns_unready_and_blocks_evictions(release: Release) -> None:
    *others, cut_off = (pod["status"]["podIP"] for pod in get(NODES)["items"])
    directions = [f"-s {cut_off} -d {','.join(others)}", f"-d {cut_off} -s {','.join(others)}"]
    with release.verified(is_planned=False):
        shell(";".join(f"iptables --insert FORWARD {match} -j DROP" for match in directions))
        start = time.monotonic()
        shell(f"kubectl wait pod/db-2 --for=condition=Ready=false --timeout={UNREADY_SECONDS_MAX}s")
        print(f"unready after {time.monotonic() - start:.1f} s")
        shell("kubectl wait pdb/db --for=jsonpath={.status.disruptionsAllowed}=0")
        assert not release.evict("db-1")
        assert has_keys(release.client())
        shell(";".join(f"iptables --delete FORWARD {match} -j DROP" for match in directions))
        shell("kubectl wait pod/db-2 --for=condition=Ready --timeout=2m")
        release.test()


def test_a_reinstalled_release_has_its_keys_and_password(release: Release) -> None:
    shell("helm uninstall db")
    wait("the end of the pods", lambda: not release.pod_ids())
    Release(release.namespace)
    assert has_keys(release.client())


def test_deleting_the_namespace_stops_all_pods(release: Release) -> None:
    shell(f"kubectl delete namespace {release.namespace} --timeout=2m")
    assert not release.pod_ids()
