"""`--local-reads` at the gateway."""

import signal

from tests.harness.nodes import Node
from tests.harness.waiting import PATIENCE, until
from tests.system.rest.gateway import Gateway, cluster, op

KEYS = [f"key-{number}" for number in range(30)]


def hits(node: Node) -> int:
    info = node.connect().call("INFO", "stats")
    return int(info.split(b"keyspace_hits:")[1].split()[0])


def read_all(rest: Gateway) -> None:
    assert [it["value"] for it in rest.batch([op("get", key) for key in KEYS])] == KEYS
    assert [rest.get(key).body.decode() for key in KEYS] == KEYS


def test_the_first_node_executes_all_reads_until_it_freezes() -> None:
    flag = "--local-reads=yes"
    with cluster(3, flag) as members, Gateway(members[0], flag) as rest:
        for key in KEYS:
            rest.put(key, key)
            rest.ask("PUT", f"/v1/hash/hash-{key}", {"name": key})

        def are_reads_local() -> bool:
            before = [hits(node) for node in members[1:]]
            read_all(rest)
            for key in KEYS:
                assert rest.ask("GET", f"/v1/hash/hash-{key}").json == {"name": key}
            return [hits(node) for node in members[1:]] == before

        assert until(PATIENCE, are_reads_local)
        members[0].process.send_signal(signal.SIGSTOP)
        read_all(rest)
