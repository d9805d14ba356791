"""The examples of `failover.md`, on three nodes of which one fails."""

import contextlib
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.examples import INTERPRETERS, blocks
from tests.harness.nodes import UNPACED, Node, cluster
from tests.harness.project import NODE_MODULES, PICCOLO, ROOT
from tests.harness.resp import Client
from tests.harness.waiting import PATIENCE, until
from tests.suites.guide.reader import Reader

PROXY_PORT = 6379
FLAGS = ["--shards=1", "--pin=off", UNPACED]

# For each line of input, these print the value of a key and the id of the node that they use.
IN_PYTHON = """
import sys
{}
for _ in sys.stdin:
    value = retried(lambda: client.get("k"))
    print(value.decode(), client.info("server")["piccolo_node"], flush=True)
"""
IN_JAVASCRIPT = """
import {{ createInterface }} from "node:readline";
import Redis from "ioredis";
import {{ createSentinel }} from "redis";
// node-redis logs failed attempts to the standard output.
console.log = console.error;
{}
for await (const _ of createInterface({{ input: process.stdin }})) {{
  console.info(await client.get("k"), /piccolo_node:(\\w+)/.exec(await client.info("server"))[1]);
}}
"""


@pytest.fixture
def nodes(reader: Reader) -> Iterator[list[Node]]:
    """The master comes first."""
    with cluster(PICCOLO, 3, FLAGS) as started:
        port = agreed_master_port(started)
        yield sorted(started, key=lambda node: node.port != port)


def master_port(node: Node) -> int | None:
    with contextlib.closing(node.connect()) as client:
        address = client.call("SENTINEL", "get-master-addr-by-name", "mymaster")
    return int(address[1]) if address else None


def agreed_master_port(nodes: list[Node]) -> int | None:
    agreements = [{node.port} for node in nodes]
    assert until(PATIENCE, lambda: set(map(master_port, nodes)) in agreements)
    return master_port(nodes[0])


def examples(language: str, nodes: list[Node]) -> list[str]:
    """The page's blocks in a language, with the addresses of `nodes`."""
    page = (ROOT / "docs/applications/failover.md").read_text()
    page = page.replace(
        "(host) => ({ host, port: 7379 })", '(port) => ({ host: "127.0.0.1", port })'
    )
    for number, node in enumerate(nodes, 1):
        page = re.sub(rf'10\.0\.0\.{number}(:|", )7379', rf"127.0.0.1\g<1>{node.port}", page)
        page = page.replace(f'"10.0.0.{number}"', str(node.port))
    return [text for kind, text in blocks(page) if kind == language]


def node_id(client: Client) -> str:
    return re.findall(r"piccolo_node:(\w+)", str(client.call("INFO", "server")))[0]


def connect(reader: Reader, port: int) -> Client:
    return reader.stack.enter_context(contextlib.closing(Client(port)))


def reconnect_to_proxy(reader: Reader) -> Client:
    """The proxy also closes a new connection if it has chosen the node that it then marks down."""
    with contextlib.suppress(ConnectionError):
        client = connect(reader, PROXY_PORT)
        client.call("PING")
        return client
    return connect(reader, PROXY_PORT)


def has_subscriber(client: Client) -> bool:
    return bool(re.search(r"pubsub_clients:[1-9]", str(client.call("INFO", "clients"))))


def refuse_connections(port: int) -> None:
    rule = f"tcp dport {port} tcp flags == syn reject with tcp reset"
    chain = f"chain input {{ type filter hook input priority 0; {rule}; }}"
    subprocess.run(["nft", f"table inet test {{ {chain}; }}"], check=True)


def start(reader: Reader, language: str, program: str) -> "subprocess.Popen[str]":
    command = ["timeout", str(PATIENCE), *INTERPRETERS[language], program]
    pipe = subprocess.PIPE
    process = subprocess.Popen(command, cwd=NODE_MODULES.parent, stdin=pipe, stdout=pipe, text=True)
    reader.stack.enter_context(process)
    reader.stack.callback(process.terminate)
    return process


def ask(program: "subprocess.Popen[str]") -> list[str]:
    assert program.stdin is not None
    assert program.stdout is not None
    print(file=program.stdin, flush=True)
    return program.stdout.readline().split()


def test_sentinel_clients_survive_their_node(reader: Reader, nodes: list[Node]) -> None:
    clients = [connect(reader, node.port) for node in nodes]
    first, *others = map(node_id, clients)
    clients[0].call_patiently("SET", "k", "v")
    programs = [start(reader, "python", IN_PYTHON.format(*examples("python", nodes)))]
    for example in examples("javascript", nodes):
        programs.append(start(reader, "js", IN_JAVASCRIPT.format(example)))
    assert [ask(program) for program in programs] == [["v", first]] * 3
    nodes[0].kill()
    # On a busy machine, the key's election may outlast `--leader-wait`.
    for client in clients[1:]:
        client.call_patiently("GET", "k")
    for program in programs:
        assert ask(program) in [["v", other] for other in others]


def test_node_redis_survives_a_failure_that_it_notices_before_the_sentinels(
    reader: Reader, nodes: list[Node]
) -> None:
    master, *others = (connect(reader, node.port) for node in nodes)
    master.call_patiently("SET", "k", "v")
    program = start(reader, "js", IN_JAVASCRIPT.format(examples("javascript", nodes)[1]))
    assert ask(program) == ["v", node_id(master)]
    refuse_connections(nodes[0].port)
    # On the cluster port, the command closes only the connections of this node.
    killer = connect(reader, nodes[0].ports["cluster-client"])
    for kind in "normal", "pubsub":
        killer.call("CLIENT", "KILL", "TYPE", kind)
    # The client subscribes to the events of a Sentinel after that has named the master.
    assert until(PATIENCE, lambda: any(map(has_subscriber, others)))
    nodes[0].kill()
    for client in others:
        client.call_patiently("GET", "k")
    assert ask(program) in [["v", node_id(other)] for other in others]


def test_a_blocked_sentinel_client_survives_its_node(reader: Reader, nodes: list[Node]) -> None:
    first, second, _ = (connect(reader, node.port) for node in nodes)
    [example] = examples("python", nodes)
    pop = 'print(retried(lambda: client.blpop("jobs", 0))[1].decode())'
    program = start(reader, "python", example + pop)
    assert until(PATIENCE, lambda: "blocked_clients:1" in str(first.call("INFO", "clients")))
    nodes[0].kill()
    second.call_patiently("RPUSH", "jobs", "job")
    assert program.communicate()[0] == "job\n"


def test_a_node_reports_a_new_master_and_names_no_master_alone(
    reader: Reader, nodes: list[Node]
) -> None:
    subscriber = connect(reader, nodes[1].port)
    subscriber.call_patiently("SUBSCRIBE", "+switch-master")
    nodes[0].kill()
    # On a busy machine, two nodes may choose different successors at first.
    texts = [f"mymaster 127.0.0.1 {nodes[0].port} 127.0.0.1 {it.port}" for it in nodes[1:]]
    assert subscriber.reply() in [[b"message", b"+switch-master", it.encode()] for it in texts]
    assert agreed_master_port(nodes[1:])
    nodes[2].kill()
    assert until(PATIENCE, lambda: master_port(nodes[1]) is None)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_haproxy_moves_a_blocked_client_to_a_live_node(
    reader: Reader, nodes: list[Node], tmp_path: Path, fault: signal.Signals
) -> None:
    (tmp_path / "haproxy.cfg").write_text(*examples("haproxy", nodes))
    reader.starts("haproxy -db -f haproxy.cfg", ready=f"redis-cli -e -p {PROXY_PORT} PING")
    by_id = {node_id(connect(reader, node.port)): node for node in nodes}
    worker = connect(reader, PROXY_PORT)
    failing = by_id[node_id(worker)]
    worker.socket.sendall(b"BRPOP jobs 0\r\n")
    assert until(PATIENCE, lambda: failing.metrics()["piccolo_blocked_clients"] == 1)
    failing.process.send_signal(fault)
    with pytest.raises(ConnectionError):
        worker.reply()
    worker = reconnect_to_proxy(reader)
    worker.call_patiently("LPUSH", "jobs", "mail")
    assert worker.call_patiently("BRPOP", "jobs", 0) == [b"jobs", b"mail"]
