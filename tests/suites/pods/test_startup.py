"""What a single pod does when it starts."""

from pathlib import Path

import pytest

from tests.harness.waiting import PATIENCE
from tests.suites.pods.stateful_set import stateful_set


def test_one_pod_bootstraps_in_its_machines_zone_and_survives_an_uninstall(tmp_path: Path) -> None:
    with stateful_set(tmp_path, True, ["--zone-label=rack"]) as db:
        db.scale(1)
        assert db.zones() == {"db-0": "rack-0"}
        db.nodes[0].connect().call("SET", "k", "v")
        db.failure = 401
        db.delete(0)
        db.await_exit(0)
        assert db.check(wait=1) == 1
        db.failure = 0
        db.scale(1)
        assert db.nodes[0].connect().call("GET", "k") == b"v"


@pytest.mark.parametrize(
    ("failure", "flags", "cause"),
    [
        (403, [], "give the pod's service account a role"),
        (404, [], "has no /apis/apps/v1/namespaces/shop/statefulsets/db"),
        (503, ["--zone-label=rack"], "status 503"),
        (0, ["--zone-label=room"], "no label room on node machine-0"),
        (0, ["--zone-label=rack", "--zone=a"], "replaces --zone"),
    ],
)
def test_a_wrong_setup_is_named(tmp_path: Path, failure: int, flags: list[str], cause: str) -> None:
    with stateful_set(tmp_path, False, flags) as db:
        db.replicas, db.failure = 1, failure
        db.create(0)
        assert db.nodes[0].process.wait(PATIENCE) == 2
        assert cause in db.nodes[0].log.read_text()


def test_a_pod_that_missed_its_signal_stops(tmp_path: Path) -> None:
    with stateful_set(tmp_path, False) as db:
        db.replicas = 3
        db.create(0)
        db.pods[0] = True
        db.await_exit(0)


def test_an_interrupted_erasure_is_finished_and_spares_other_files(tmp_path: Path) -> None:
    with stateful_set(tmp_path, True) as db:
        db.scale(1)
        db.nodes[0].connect().call("SET", "k", "v")
        db.scale(0)
        volume = tmp_path / "db-0"
        (volume / "node").rename(volume / "users.acl")
        (volume / "saved.segment").touch()
        (volume / "erasing").touch()
        db.scale(1)
        assert db.nodes[0].connect().call("GET", "k") is None
        assert (volume / "users.acl").exists()
        assert (volume / "saved.segment").exists()
        assert not (volume / "erasing").exists()


def test_a_pod_follows_the_api_until_it_has_a_cluster(tmp_path: Path) -> None:
    with stateful_set(tmp_path, False) as db:
        db.replicas, db.failure, db.workers[0] = 3, 503, "w" * 253
        db.create(0)
        db.await_log(0, "status 503")
        db.failure = 0
        db.scale(1)
        db.await_status(f"no majority without worker {'w' * 55}~")
