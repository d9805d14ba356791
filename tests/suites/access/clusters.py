"""Clusters whose nodes restart with other flags, and clients that log in to them."""

import contextlib
import itertools
import json
import subprocess
import threading
from collections.abc import Iterator, Sequence

from tests.harness.nodes import UNPACED, Node, Word, cluster, settle
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE

PASSWORD = "first-password"
COMMON_FLAGS = (UNPACED, "--shards=2", "--pin=off")


def started(
    count: int, *flags: str, program: Word = PICCOLO, has_disks: bool = True
) -> contextlib.AbstractContextManager[list[Node]]:
    return cluster(program, count, [*COMMON_FLAGS, *flags], has_disks=has_disks)


def login(node: Node, *credentials: str) -> Client:
    client = node.connect()
    if credentials:
        client.call("AUTH", *credentials)
    return client


def restart(nodes: Sequence[Node], node: Node, *flags: str) -> None:
    """Restarts `node` with the current program, and with `flags` in place of its secrets."""
    node.stop()
    secrets = ("--requirepass", "--cluster-key")
    kept = [word for word in node.command[1:] if not str(word).startswith(secrets)]
    node.command = [PICCOLO, *kept, *flags]
    node.start(next(other for other in nodes if other is not node))
    settle(nodes)


def first_finding(node: Node) -> str:
    findings = json.loads(node.admin("/v1/cluster/health")[1])["findings"]
    return findings[0]["text"] if findings else ""


def command(node: Node, *words: Word, **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs a command of `piccolo` that uses the admin port."""
    line = [PICCOLO, *words, f"--admin=127.0.0.1:{node.ports['admin']}"]
    return subprocess.run(line, env=variables, capture_output=True, text=True, timeout=PATIENCE)


@contextlib.contextmanager
def counting(client: Client) -> Iterator[None]:
    """Increments keys during the block, and fails after any error or lost increment."""
    is_over, errors = threading.Event(), []

    def count() -> None:
        keys = [f"counter:{number}" for number in range(20)]
        try:
            client.call("DEL", *keys)
            for expected in itertools.count(1):
                replies = client.call_all([("INCR", key) for key in keys])
                if set(map(str, replies)) != {str(b"%d" % expected)}:
                    errors.append(f"{replies} in round {expected}")
                if is_over.wait(0.005):
                    return
        except (OSError, Refused) as error:
            errors.append(repr(error))

    thread = threading.Thread(target=count)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
    assert not errors, errors[0]
