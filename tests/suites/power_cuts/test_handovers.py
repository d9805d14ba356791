"""Leadership leaves a full disk, and the commands say why."""

import subprocess

from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.harness.writes import Writes, keys_led_by
from tests.suites.power_cuts.machines import Machine, machines


def run(node: Machine, *words: str) -> str:
    command = [str(PICCOLO), *words, f"--admin=127.0.0.1:{node.ports['admin']}"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def test_a_full_disk_hands_over_while_rebalancing_is_paused() -> None:
    with machines(3) as (full, other, _):
        key, writes = keys_led_by(full, 100)[0], Writes()
        assert "because" not in run(other, "locate", key)
        run(other, "moves", "pause")
        full.disk.fill()
        assert until(PATIENCE, lambda: writes.write(other) and not keys_led_by(full, 100))
        assert f"leaders  {full.name} has a bad disk" in run(other, "status")
        assert f"should lead, because {full.name} has a bad disk" in run(other, "locate", key)
