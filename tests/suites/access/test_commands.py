"""On the client port, an administrator's command holds for the whole cluster."""

import select

import pytest

from tests.harness.resp import Client, Refused, pieces
from tests.suites.access.clusters import PASSWORD, login, restart, started

# Long enough for a write that is not paused to be answered.
SILENCE_SECONDS = 1


@pytest.fixture(scope="module")
def nodes():
    with started(3, f"--requirepass={PASSWORD}") as nodes:
        yield nodes


def setting(node, name):
    return login(node, PASSWORD).call("CONFIG", "GET", name)[1].decode()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("maxmemory-policy", "allkeys-lru"),
        ("stream-node-max-entries", "7"),
        ("acllog-max-len", "9"),
        ("acl-pubsub-default", "allchannels"),
        ("busy-reply-threshold", "300"),
    ],
)
def test_config_set_changes_every_node(nodes, name, value):
    login(nodes[0], PASSWORD).call("CONFIG", "SET", name, value)
    assert [setting(node, name) for node in nodes] == [value] * 3


def test_a_machines_setting_and_the_cluster_port_change_one_node(nodes):
    login(nodes[0], PASSWORD).call("CONFIG", "SET", "maxclients", 77)
    at_cluster_port = Client(nodes[0].ports["cluster-client"])
    at_cluster_port.call_all([("AUTH", PASSWORD), ("CONFIG", "SET", "slowlog-max-len", 77)])
    for name in ("maxclients", "slowlog-max-len"):
        assert [setting(node, name) == "77" for node in nodes] == [True, False, False]


def test_client_kill_closes_connections_at_every_node(nodes):
    admin = login(nodes[0], PASSWORD)
    admin.call("ACL", "SETUSER", "shop", "on", ">hush", "~*", "+@all")
    clients = [login(node, "shop", "hush") for node in nodes * 2]
    by_address = login(nodes[2], PASSWORD)
    assert admin.call("CLIENT", "KILL", "USER", "shop") == b"6"
    assert admin.call("CLIENT", "KILL", "{}:{}".format(*by_address.socket.getsockname())) == b"OK"
    assert [client.socket.recv(1) for client in [*clients, by_address]] == [b""] * 7


@pytest.mark.parametrize("is_ended_early", [True, False])
def test_client_pause_holds_the_writes_of_every_node(nodes, is_ended_early):
    admin, writers = login(nodes[0], PASSWORD), [login(node, PASSWORD) for node in nodes * 2]
    admin.call("CLIENT", "PAUSE", 3_600_000 if is_ended_early else 4000, "WRITE")
    for writer in writers:
        writer.socket.sendall(b"".join(pieces(("SET", "paused", 1))))
    assert select.select([it.socket for it in writers], [], [], SILENCE_SECONDS)[0] == []
    if is_ended_early:
        login(nodes[1], PASSWORD).call("CLIENT", "UNPAUSE")
    assert [writer.reply() for writer in writers] == [b"OK"] * 6


def test_config_set_requirepass_replaces_and_removes_the_password_of_every_node():
    with started(3, f"--requirepass={PASSWORD}") as nodes:
        login(nodes[0], PASSWORD).call("CONFIG", "SET", "requirepass", "second")
        for node in nodes:
            assert login(node, "second").call("PING") == b"PONG"
            with pytest.raises(Refused, match="WRONGPASS"):
                login(node, PASSWORD)
        assert login(nodes[0], "second").call("CONFIG", "GET", "requirepass")[1] == b"second"
        login(nodes[1], "second").call("CONFIG", "SET", "requirepass", "")
        assert [node.connect().call("PING") for node in nodes] == [b"PONG"] * 3


def test_a_password_that_the_cluster_refuses_changes_no_node():
    with started(3, f"--requirepass={PASSWORD}") as (node, *others):
        client = login(node, PASSWORD)
        for other in others:
            other.kill()
        with pytest.raises(Refused, match="CLUSTERDOWN"):
            client.call("CONFIG", "SET", "requirepass", "second")
        assert login(node, PASSWORD).call("CONFIG", "GET", "requirepass")[1] == PASSWORD.encode()


def test_a_node_that_joins_with_the_first_acl_file_deletes_no_later_user(tmp_path):
    """The file must not be loaded while the node starts its threads, so the join is repeated."""
    (tmp_path / "users.acl").write_text("user first on >one +ping")
    with started(3, f"--aclfile={tmp_path}/users.acl", has_disks=False) as nodes:
        login(nodes[0]).call("ACL", "SETUSER", "later", "on", ">two", "+ping")
        for _ in range(4):
            restart(nodes, nodes[2])
            assert login(nodes[0], "later", "two").call("PING") == b"PONG"
