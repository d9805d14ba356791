"""Scaling and restarts of several pods, with and without disks."""

import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.writes import Writes
from tests.suites.pods.stateful_set import StatefulSet, stateful_set

each_storage = pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "cache"])


@contextlib.contextmanager
def writing(db: StatefulSet) -> Iterator[Writes]:
    """Writes through the first pod. No write may fail or be lost."""
    writes, stopped = Writes(), threading.Event()
    writes.write_all(db.nodes[0])

    def keep_writing() -> None:
        while not stopped.wait(0.5):
            writes.assert_kept(db.nodes[0])
            assert writes.write(db.nodes[0]), writes.error_codes

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(keep_writing)
        try:
            yield writes
        finally:
            stopped.set()
        writer.result()


@each_storage
def test_the_replica_count_is_all_that_scaling_takes(tmp_path: Path, has_disks: bool) -> None:
    with stateful_set(tmp_path, has_disks) as db:
        db.scale(3)
        db.nodes[0].connect().call("ACL", "SETUSER", "shop")
        with writing(db) as writes:
            db.scale(6)
            db.scale(3)
            assert {file.name for file in tmp_path.glob("db-[345]/*")} <= {"lock"}
            db.scale(5)
        db.restart_all()
        if has_disks:
            writes.assert_kept(db.nodes[4])


@each_storage
def test_a_pod_that_a_majority_needs_keeps_running(tmp_path: Path, has_disks: bool) -> None:
    with stateful_set(tmp_path, has_disks) as db:
        db.scale(3)
        with writing(db):
            db.delete(1, 2)
            db.await_exit(2)
            db.await_log(1, "slots lack replicas")
            db.delete(1)
            db.failure = 403
            db.await_log(1, "has no access")
            db.failure = 0
            assert db.check(wait=5) == 3
            assert db.nodes[1].process.poll() is None
            db.create(2)
            db.await_exit(1)
            db.scale(3)


@each_storage
def test_a_pod_scaled_away_while_down_is_not_awaited(tmp_path: Path, has_disks: bool) -> None:
    with stateful_set(tmp_path, has_disks) as db:
        writes = Writes()
        db.scale(5)
        writes.write_all(db.nodes[0])
        db.kill(4)
        db.scale(3)
        writes.assert_kept(db.nodes[0])
        db.restart_all()
        writes.write_all(db.nodes[0])
        db.scale(5)
        writes.assert_kept(db.nodes[4])


def test_disks_that_slots_need_stay_members(tmp_path: Path) -> None:
    with stateful_set(tmp_path, True) as db:
        writes = Writes()
        db.scale(5)
        writes.write_all(db.nodes[0])
        db.scale(0)
        db.replicas = 3
        db.create(0, 1, 2)
        db.await_log(0, "scale out until their pods run")
        db.scale(5)
        writes.assert_kept(db.nodes[0])


def test_a_cache_keeps_its_keys_when_all_pods_are_deleted(tmp_path: Path) -> None:
    with stateful_set(tmp_path, False, ["--worker=only"]) as db:
        writes = Writes()
        db.scale(3)
        db.await_status("a worker's loss: no, slots would have no majority without worker only")
        writes.write_all(db.nodes[0])
        db.delete(0, 1, 2)
        db.replace(2, 1, 0)
        db.await_ok()
        writes.assert_kept(db.nodes[0])


def test_a_waiting_pod_names_the_broken_one_and_obeys_its_grace_period(tmp_path: Path) -> None:
    with stateful_set(tmp_path, False) as db:
        db.scale(3)
        db.nodes[1].kill()
        db.broken.add(1)
        db.await_status("DEGRADED")
        db.delete(2)
        db.await_log(2, "run `kubectl delete pod db-1 -n shop`")
        db.grace_seconds = 1
        db.await_log(2, "its grace period ends")


def test_fewer_pods_restart_for_the_memory_that_the_handover_needs(tmp_path: Path) -> None:
    (config := tmp_path / "piccolo.toml").write_text("max-memory = '24m'")
    with stateful_set(tmp_path, True, [f"--config={config}"]) as db:
        db.scale(5)
        client, keys, value = db.nodes[0].connect(), [f"k{it}" for it in range(1300)], b"x" * 20_000
        for key in keys:
            client.call("SET", key, value)
        config.write_text("max-memory = '100m'")
        db.replicas = 3
        db.delete(3, 4)
        for ordinal in (2, 1, 0):
            db.delete(ordinal)
            db.replace(ordinal)
        db.await_exit(3, 4)
        db.await_ok()
        client = db.nodes[0].connect()
        assert all(client.call("GET", key) == value for key in keys)


def test_replicas_are_spread_by_worker_after_a_full_cluster_is_scaled_out(tmp_path: Path) -> None:
    with stateful_set(tmp_path, False, ["--max-memory=64m"]) as db:
        db.workers = list("abcabca")
        db.scale(3)
        client = db.nodes[0].connect()
        for key in range(1700):
            client.call("SET", key, b"x" * 20_000)
        db.scale(7)
        db.await_status("a worker's loss: yes")
