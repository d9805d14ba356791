"""A password closes the peer port, and a cluster changes its secret under load."""

import os
import tempfile
from pathlib import Path

import pytest

from tests.harness.nodes import PORT_FLAGS, Node, supervised
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.access.clusters import (
    PASSWORD,
    command,
    counting,
    first_finding,
    login,
    restart,
    started,
)

FLAG = f"--requirepass={PASSWORD}"


def assert_refused(seed, *flags, program=PICCOLO):
    with reserved_ports(len(PORT_FLAGS)) as ports, tempfile.TemporaryDirectory() as folder:
        node = Node("stranger", [program, "serve", "--shards=1", *flags], ports, Path(folder))
        node.start(seed)
        with supervised(node):
            assert node.process.wait(PATIENCE) == 2
            assert "shares no password" in node.log.read_text()
    assert "stranger" not in seed.admin("/v1/cluster/members")[1]


def first_line_of_status(node):
    return command(node, "status").stdout.splitlines()[0]


def roll(nodes, *flags, passwords=(PASSWORD,)):
    """Restarts each node while a client of another one writes."""
    for node, other in zip(nodes, [*nodes[1:], nodes[0]], strict=True):
        [password, *_] = passwords if other is not nodes[0] else passwords[::-1]
        with counting(login(other, *filter(None, [password]))):
            restart(nodes, node, *flags)
            if node is nodes[-1]:
                assert until(
                    PATIENCE, lambda: not any("can join" in first_finding(it) for it in nodes)
                )


def test_nodes_that_share_no_password_stay_apart():
    with started(1, FLAG) as [closed], started(1) as [plain]:
        assert_refused(closed)
        assert_refused(closed, "--requirepass=another")
        assert_refused(plain, FLAG)


def test_a_cluster_gets_a_password_then_another_and_then_a_key(tmp_path):
    key = tmp_path / "cluster.key"
    key.write_text("0123456789abcdef" * 2)
    with started(3) as nodes:
        roll(nodes, FLAG, passwords=("", PASSWORD))
        assert_refused(nodes[0])
        roll(nodes, "--requirepass=second", passwords=(PASSWORD, "second"))
        assert_refused(nodes[0], FLAG)

        login(nodes[0], "second").call("CONFIG", "SET", "requirepass", "third")
        assert until(PATIENCE, lambda: "a command has replaced" in first_line_of_status(nodes[1]))
        assert "--cluster-key" in first_line_of_status(nodes[1])
        roll(nodes, "--requirepass=third", f"--cluster-key={key}", passwords=("third",))
        assert [first_finding(node) for node in nodes] == ["", "", ""]


def test_status_says_that_a_password_from_a_command_does_not_close_the_peer_port():
    with started(1) as [node]:
        node.connect().call("CONFIG", "SET", "requirepass", PASSWORD)
        assert until(PATIENCE, lambda: "any host can join" in first_line_of_status(node))


@pytest.mark.skipif("PICCOLO_RELEASED" not in os.environ, reason="needs the released program")
@pytest.mark.parametrize("has_disks", [True, False])
def test_a_released_cluster_closes_after_its_upgrade_and_rotates_its_password(has_disks):
    released = os.environ["PICCOLO_RELEASED"]
    with started(3, FLAG, program=released, has_disks=has_disks) as nodes:
        assert_refused(nodes[0], "--requirepass=another")
        roll(nodes, FLAG)
        assert_refused(nodes[0], program=released)
        roll(nodes, FLAG, "--requirepass-alternate=second")
        roll(nodes, "--requirepass=second", f"--requirepass-alternate={PASSWORD}")
        roll(nodes, "--requirepass=second", passwords=("second",))
        assert_refused(nodes[0])
        assert_refused(nodes[0], FLAG)


@pytest.mark.skipif("PICCOLO_RELEASED" not in os.environ, reason="needs the released program")
@pytest.mark.parametrize("end", [Node.stop, Node.kill])
def test_a_node_that_creates_a_cluster_beside_its_released_members_exits(end):
    with started(3, FLAG, program=os.environ["PICCOLO_RELEASED"], has_disks=False) as [node, *_]:
        end(node)
        node.command[0] = PICCOLO
        node.start()
        assert node.process.wait(PATIENCE) != 0
        assert "--join" in node.log.read_text().splitlines()[-1]


@pytest.mark.skipif("PICCOLO_RELEASED" not in os.environ, reason="needs the released program")
def test_upgraded_nodes_that_share_only_an_alternate_password_serve_beside_a_released_one():
    with started(3, FLAG, program=os.environ["PICCOLO_RELEASED"]) as nodes:
        restart(nodes, nodes[1], FLAG)
        restart(nodes, nodes[2], "--requirepass=second", f"--requirepass-alternate={PASSWORD}")
        assert until(PATIENCE, lambda: all("can join" in first_finding(it) for it in nodes[1:]))
