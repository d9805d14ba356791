"""What a cluster with data directories serves and keeps: see docs/applications/guarantees.md.

PICCOLO_FULL=1 runs every combination of the parameters.
"""

import itertools
import json
import math
import os
import shutil
import signal
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from pathlib import Path

import pytest

from tests.harness import goals
from tests.harness.nodes import settle
from tests.harness.waiting import PATIENCE, until
from tests.harness.writes import Writes, keys_led_by, outcomes, read, serves_all_slots
from tests.suites.power_cuts.disks import mounted
from tests.suites.power_cuts.machines import Machine, boot, cut_power, kill, machines

Failure = Callable[[Sequence[Machine]], None]

IS_FULL = "PICCOLO_FULL" in os.environ
FAILURES = (kill, cut_power)
SYNCS = ("always", "everysec")
EVERYSEC_LOSS_SECONDS_MAX = 2
SERVED_SECONDS_GOAL = 10
DOWN_GRACE_SECONDS = 1
# Longer than restarted voters wait for an absent one.
WATCHED_SECONDS = 30 if IS_FULL else 8


def cases(wide: list[tuple[object, ...]], *full: Iterable[object]) -> list[tuple[object, ...]]:
    return list(itertools.product(*full)) if IS_FULL else wide


def restart(nodes: Sequence[Machine]) -> None:
    """Starts the nodes, waits until they serve every slot, and prints how long that took."""
    boot(nodes)
    assert until(PATIENCE, lambda: all(node.has_replayed() for node in nodes))
    replayed_at = time.monotonic()
    assert until(PATIENCE, lambda: all(map(serves_all_slots, nodes))), nodes[0].admin("/readyz")
    seconds = time.monotonic() - replayed_at
    goals.at_most("seconds from WAL replay until all keys are served", seconds, SERVED_SECONDS_GOAL)


def test_a_power_cut_loses_only_what_is_not_fsynced(tmp_path: Path) -> None:
    """The control: a power cut that kept the page cache would pass all other tests."""
    with mounted(tmp_path / "disk") as disk:
        with (disk.path / "file").open("wb", buffering=0) as file:
            file.write(b"durable")
            os.fsync(file.fileno())
            file.write(b"cached")
        disk.cut_power()
        disk.restore_power()
        assert (disk.path / "file").read_bytes() == b"durable"


@pytest.mark.parametrize(
    ("failure", "sync", "absent"),
    cases(
        [(cut_power, "always", "n0"), (cut_power, "everysec", "n1"), (kill, "everysec", "n2")],
        FAILURES,
        SYNCS,
        ["n0", "n1", "n2", "none"],
    ),
)
def test_a_majority_serves_after_an_outage(failure: Failure, sync: str, absent: str) -> None:
    with machines(3, f"--sync={sync}") as nodes:
        writes, window = Writes(), EVERYSEC_LOSS_SECONDS_MAX if sync == "everysec" else 0
        failed_at = writes.interrupt(nodes[0], window + 0.5, lambda: failure(nodes))
        majority = [node for node in nodes if node.name != absent]
        restart(majority)
        lost_at = writes.assert_kept(majority[0], failed_at - window if window else math.inf)
        print(f"seconds of acknowledged writes lost: {max(0, failed_at - lost_at):.3f}")
        # The absent node may have later writes than the majority resumed from. They must not win.
        writes.write_all(majority[1])
        boot([node for node in nodes if node not in majority])
        settle(nodes)
        for node in nodes:
            writes.assert_kept(node)


def test_no_recovery_is_proposed_while_a_majority_elects_its_leaders() -> None:
    with machines(3, "--sync=everysec") as nodes:
        kill(nodes)
        boot(nodes[:2])
        assert until(PATIENCE, nodes[0].has_replayed)

        def is_served() -> bool:
            status, body = nodes[0].admin("/v1/cluster/recovery")
            plan = json.loads(body) if status == HTTPStatus.OK else {}
            # Until it has heard from the second node, the first has no majority indeed.
            if plan.get("dead") == [nodes[2].name] and not plan["suspect"] + plan.get(
                "starting", []
            ):
                assert plan["slots_without_majority"] + plan["slots_without_copy"] == 0, plan
            return plan.get("slots_served") == 16384

        assert until(PATIENCE, is_served)


@pytest.mark.parametrize(
    ("failure", "sync", "count"),
    cases([(cut_power, "everysec", 2)], FAILURES, [*SYNCS, "never"], [1, 2]),
)
def test_a_crash_beside_a_dead_node_loses_nothing(failure: Failure, sync: str, count: int) -> None:
    with machines(3, f"--sync={sync}", f"--down-grace={DOWN_GRACE_SECONDS}") as nodes:
        writes = Writes()
        nodes[2].kill()
        assert until(PATIENCE, lambda: '"dead"' in nodes[0].admin("/v1/cluster/members")[1])
        writes.interrupt(nodes[0], DOWN_GRACE_SECONDS + 1, lambda: failure(nodes[:count]))
        restart(nodes[:count])
        writes.assert_kept(nodes[0])
        writes.write_all(nodes[0])


@pytest.mark.parametrize(("sync", "second"), cases([("always", "full")], SYNCS, ["full", "down"]))
def test_one_working_disk_acknowledges_no_write(sync: str, second: str) -> None:
    with machines(3, f"--sync={sync}") as nodes:
        writes = Writes()
        writes.write_all(nodes[0])
        if second == "down":
            nodes[1].stop()
        for node in nodes[1:]:
            node.disk.fill()
        assert until(
            PATIENCE, lambda: not writes.write(nodes[0]) and "MISCONF" in writes.error_codes
        )
        # Anything that is still acknowledged must survive the loss of the working disk.
        window = EVERYSEC_LOSS_SECONDS_MAX if sync == "everysec" else 0
        assert not until(window + 2, lambda: writes.write(nodes[0]))
        cut_at = time.monotonic()
        cut_power(nodes)
        shutil.rmtree(nodes[0].directory)
        for node in nodes:
            node.disk.free()
        boot(nodes)
        writes.assert_kept(nodes[1], cut_at - window if window else math.inf)
        writes.write_all(nodes[1])


@pytest.mark.parametrize(("sync", "count"), cases([("always", 2)], SYNCS, [1, 2]))
def test_empty_directories_do_not_outvote_an_intact_one(sync: str, count: int) -> None:
    with machines(3, f"--sync={sync}") as nodes:
        writes, emptied, stale = Writes(), nodes[:count], nodes[2]
        writes.write_all(stale)
        nodes[0].stop()
        stale.process.send_signal(signal.SIGSTOP)
        nodes[0].boot()
        # The paused node may still find the first writes in its sockets.
        writes.interrupt(nodes[1], 2, lambda: cut_power(nodes[:2]))
        for node in emptied:
            node.directory.rename(node.disk.path / "intact")
        boot(emptied)
        stale.process.send_signal(signal.SIGCONT)
        assert not until(WATCHED_SECONDS, lambda: read(stale)), "one disk of three serves"
        if nodes[1] in emptied:
            nodes[1].kill()
            shutil.rmtree(nodes[1].directory)
            (nodes[1].disk.path / "intact").rename(nodes[1].directory)
        nodes[1].boot()
        writes.assert_kept(stale)
        settle(nodes)
        writes.assert_kept(nodes[0])


@pytest.mark.parametrize(("sync", "lost"), cases([("everysec", 1)], SYNCS, [0, 1]))
def test_a_power_cut_and_a_lost_disk_tear_no_transaction(sync: str, lost: int) -> None:
    # With three nodes, both slots of a transaction would be in the same WALs.
    with machines(5, f"--sync={sync}") as nodes:
        pairs = list(zip(keys_led_by(nodes[0], 3000), keys_led_by(nodes[1], 3000), strict=False))
        nodes[0].connect().call_all([*(("SET", old, "value") for old, _ in pairs), ("SAVE",)])
        renamed: list[str] = []

        def rename(old: str, new: str) -> None:
            if b"OK" in outcomes(nodes[0].port, [("RENAME", old, new)]):
                renamed.append(new)

        with ThreadPoolExecutor(10) as pool:
            calls = [pool.submit(rename, *pair) for pair in pairs]
            calls[100].result()
            cut_power(nodes)
        assert renamed
        shutil.rmtree(nodes[lost].directory)
        boot(nodes)
        assert until(PATIENCE, lambda: serves_all_slots(nodes[2]))
        client = nodes[2].connect()
        torn = [pair for pair in pairs if client.call_patiently("EXISTS", *pair) != b"1"]
        assert not torn
        if sync == "always":
            assert client.call_patiently("EXISTS", *renamed) == b"%d" % len(renamed)
