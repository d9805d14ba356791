"""`--local-reads` at the gateway."""

import json
import signal

from tests.harness.nodes import Node
from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.gateway import Gateway, cluster, op

KEYS = [f"key-{number}" for number in range(30)]


def hits(node: Node) -> int:
    info = node.connect().call("INFO", "stats")
    return int(info.split(b"keyspace_hits:")[1].split()[0])


def leads(node: Node, key: str) -> bool:
    location = json.loads(node.admin(f"/v1/cluster/ring/locate?key={key}")[1])
    return node.name in (location["leader"], location["desired"])


def read_all(rest: Gateway) -> None:
    assert [it["value"] for it in rest.batch([op("get", key) for key in KEYS])] == KEYS
    assert [rest.get(key).body.decode() for key in KEYS] == KEYS


def read_hashes(rest: Gateway) -> None:
    for key in KEYS:
        assert rest.ask("GET", f"/v1/hash/hash-{key}").json == {"name": key}


def test_the_first_node_executes_all_reads_until_it_freezes() -> None:
    flag = "--local-reads=yes"
    with cluster(3, flag) as members, Gateway(members[0], flag) as rest:
        for key in KEYS:
            rest.put(key, key)
            rest.ask("PUT", f"/v1/hash/hash-{key}", {"name": key})
            rest.ask("PUT", f"/v1/json/json-{key}", [key])

        def are_reads_local() -> bool:
            before = [hits(node) for node in members[1:]]
            read_all(rest)
            read_hashes(rest)
            assert [rest.ask("GET", f"/v1/json/json-{key}").json[0] for key in KEYS] == KEYS
            return [hits(node) for node in members[1:]] == before

        assert until(PATIENCE, are_reads_local)
        # Each gateway must notice the frozen node by itself, through one kind of read.
        with Gateway(members[0], flag) as other:
            name = next(it for it in KEYS if not leads(members[0], f"hash-{it}"))
            read_hashes(other)
            members[0].process.send_signal(signal.SIGSTOP)
            assert other.ask("GET", f"/v1/hash/hash-{name}").json == {"name": name}
        read_all(rest)
