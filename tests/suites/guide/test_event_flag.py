"""What `configuration.md` says about `--notify-keyspace-events`."""

import contextlib

from tests.harness.nodes import UNPACED, Node, cluster
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until

SETTING = "notify-keyspace-events"


def await_setting(nodes: list[Node], letters: bytes) -> None:
    def has_it(node: Node) -> bool:
        with contextlib.closing(node.connect()) as client:
            return client.call("CONFIG", "GET", SETTING) == [SETTING.encode(), letters]

    assert until(PATIENCE, lambda: all(map(has_it, nodes))), letters


def restart(node: Node, seed: Node, letters: str) -> None:
    node.stop()
    node.command = [word for word in node.command if SETTING not in str(word)]
    node.command.append(f"--{SETTING}={letters}")
    node.start(seed)
    node.await_ready()


def test_the_latest_flag_spreads_until_config_set_overrides_it() -> None:
    with cluster(PICCOLO, 2, ["--shards=2", "--pin=off", UNPACED]) as nodes:
        first, second = nodes
        restart(second, first, "Ex")
        await_setting(nodes, b"xE")
        with contextlib.closing(first.connect()) as client:
            client.call_patiently("SUBSCRIBE", "__keyevent@0__:expired")
            with contextlib.closing(second.connect()) as writer:
                writer.call_patiently("SET", "k", "v", "PX", 1)
            assert client.reply() == [b"message", b"__keyevent@0__:expired", b"k"]
        restart(first, second, "")
        await_setting(nodes, b"")
        with contextlib.closing(first.connect()) as client:
            client.call("CONFIG", "SET", SETTING, "Kl")
        restart(second, first, "Ex")
        await_setting(nodes, b"lK")
