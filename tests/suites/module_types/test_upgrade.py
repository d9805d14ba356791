"""Edits and renames equal their models while a release is replaced node by node. Needs root."""

import contextlib
import os

from tests.harness.nodes import cluster, settle
from tests.harness.project import PICCOLO
from tests.suites.module_types import test_renames as renames
from tests.suites.module_types.test_faults import SCRUBBING_FLAGS, SEED, Scenario
from tests.suites.power_cuts.machines import FLAGS, Machine, boot, cut_power, machines

RELEASED = os.environ["PICCOLO_RELEASED"]


def upgrade(node: Machine, nodes: list[Machine]) -> None:
    node.kill()
    node.command[0] = str(PICCOLO)
    node.boot()
    settle(nodes)


def test_edits_equal_the_models_through_an_upgrade() -> None:
    print(f"PICCOLO_SEED={SEED} repeats the edits, but not their timing")
    with machines(3, *SCRUBBING_FLAGS, program=RELEASED) as nodes:
        scenario = Scenario(nodes)
        for node in nodes:
            with scenario.checked_edits("a node is upgraded"):
                upgrade(node, nodes)
        with scenario.checked_edits("all nodes lose power"):
            cut_power(nodes)
            boot(nodes)


def test_moving_keys_equal_the_model_through_an_upgrade() -> None:
    keys = renames.moving_keys()
    with (
        cluster(PICCOLO, 1, FLAGS) as [model],
        machines(3, "--sync=always", program=RELEASED) as nodes,
    ):
        for node, suffix in ((model, ""), (nodes[0], ":0")):
            with contextlib.closing(node.connect()) as client:
                for key in keys:
                    key.create(client, key.name + suffix)
        with renames.moving(keys, nodes) as await_progress:
            for node in nodes:
                upgrade(node, nodes)
                await_progress()
        renames.check(keys, [key.position for key in keys], nodes, model)
