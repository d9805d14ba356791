"""A raised `client-output-buffer-limit`, with real sockets and between nodes."""

import pytest

from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Refused, encode
from tests.harness.standalone import standalone
from tests.harness.waiting import PATIENCE, until

RAISE = ("CONFIG", "SET", "client-output-buffer-limit", "normal 1gb 0 0 pubsub 1gb 0 0")


@pytest.mark.parametrize("way", ["alone", "script", "transaction"])
def test_a_raised_limit_allows_a_longer_message(way):
    message, script = bytes(40 << 20), "return redis.call('PUBLISH', 'video', ARGV[1])"
    commands = {
        "alone": [("PUBLISH", "video", message)],
        "script": [("EVAL", script, 1, "key", message)],
        "transaction": [("MULTI",), ("PUBLISH", "video", message), ("SET", "a", 1), ("EXEC",)],
    }[way]
    with standalone("--piccolo-single-slot-databases", "none") as server:
        subscriber = server.connect()
        with pytest.raises(Refused, match="client-output-buffer-limit"):
            server.connect().call_all(commands)
        subscriber.call_all([RAISE, ("SUBSCRIBE", "video")])
        server.connect().call_all(commands)
        assert subscriber.reply() == [b"message", b"video", message]


def test_a_client_may_leave_the_replies_of_other_nodes_unread():
    keys, value = [f"key{n}" for n in range(8)], bytes(1_000_000)
    with cluster(PICCOLO, 2, ["--replicas=1", "--shards=1"]) as nodes:
        client, other = nodes[0].connect(), nodes[0].connect()
        client.call_all([RAISE, *[("SET", key, value) for key in keys]])
        reads = b"".join(encode("GET", key) for key in keys * 20)
        client.socket.sendall(reads + encode("SET", "done", 1))
        assert until(PATIENCE, lambda: other.call("GET", "done"))
        assert all(client.reply() == value for _ in keys * 20)
        assert client.reply() == b"OK"
