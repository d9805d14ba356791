"""JSON documents and Bloom filters in a cluster with a member that cannot store them."""

import contextlib
import json
import signal
from collections.abc import Sequence

from tests.harness.checks import Checks
from tests.harness.nodes import Node
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until

ADVICE = "upgrade every node"
NUMBERS = range(60)
KEYS = [f"{name}:{number}" for name in ("document", "filter") for number in NUMBERS]
SCRIPT = "return redis.call('JSON.SET', KEYS[1], '$', '1')"
CREATIONS = [
    ("JSON.SET", "new", "$", "1"),
    ("JSON.MSET", "new", "$", "1", "other", "$", "1"),
    ("BF.ADD", "new", "a"),
    ("EVAL", SCRIPT, "1", "new"),
    ("EVAL", SCRIPT, "2", "new", "other"),
]


def outcome(node: Node, *words: object) -> str:
    with contextlib.closing(node.connect()) as client:
        try:
            return str(client.call_patiently(*words))
        except Refused as error:
            return f"refused: {error}"


def check_refused(node: Node, checks: Checks) -> None:
    for words in CREATIONS:
        reply = outcome(node, *words)
        # A script in one slot may run at an old leader, which knows no such command.
        expected = "refused" if words[:3] == ("EVAL", SCRIPT, "1") else ADVICE
        checks.holds(f"{words[0]} at {node.name}: {reply[:70]}", expected in reply)
    checks.holds("nothing is created", outcome(node, "EXISTS", "new", "other") == "b'0'")


def document(number: int) -> bytes:
    return json.dumps("x" * 200 * number).encode()


def await_support(nodes: Sequence[Node], is_supported: bool = True) -> None:
    def agrees(node: Node) -> bool:
        return (outcome(node, "JSON.GET", "new") == "None") == is_supported

    assert until(PATIENCE, lambda: all(map(agrees, nodes)))


def create(nodes: Sequence[Node]) -> None:
    await_support(nodes)
    with contextlib.closing(nodes[0].connect()) as client:
        for number in NUMBERS:
            client.call_patiently("JSON.SET", f"document:{number}", "$", document(number))
            client.call_patiently("BF.ADD", f"filter:{number}", number)


def check_intact(nodes: Sequence[Node], checks: Checks) -> None:
    await_support(nodes)
    with contextlib.closing(nodes[0].connect()) as client:
        documents = [client.call_patiently("JSON.GET", f"document:{it}") for it in NUMBERS]
        found = [client.call_patiently("BF.EXISTS", f"filter:{it}", it) for it in NUMBERS]
    checks.holds("all documents are intact", documents == [document(it) for it in NUMBERS])
    checks.holds("all filters are intact", found == [b"1"] * len(NUMBERS))


def check_late_member(new: Sequence[Node], old: Node, checks: Checks) -> None:
    """The keys exist already. Neither release may take them for absent, or move them."""

    def leads_slots() -> bool:
        with contextlib.suppress(OSError):
            is_moving = any(it.metrics()["piccolo_slots_moving"] for it in new)
            return old.metrics().get("piccolo_slots_led", 0) > 0 and not is_moving
        return False

    await_support(new, is_supported=False)
    checks.holds(f"{old.name} leads other slots", until(PATIENCE, leads_slots))
    check_refused(new[0], checks)
    for node, error in (new[0], ADVICE), (old, "refused"):
        for line in "RENAME document:1 new", "COPY filter:1 new", "BITOP OR new filter:1 other":
            reply = outcome(node, *line.split())
            checks.holds(f"{line} at {node.name}: {reply[:70]}", error in reply)
        count = outcome(node, "EXISTS", *KEYS)
        checks.holds(f"{node.name} finds {count} keys", count == f"b'{len(KEYS)}'")
        writes = {outcome(node, "SET", f"{{{key}}}:string", 1) for key in KEYS}
        checks.holds(f"their slots accept writes through {node.name}", writes == {"b'OK'"})


def check_returning_member(new: Sequence[Node], old: Node, checks: Checks) -> None:
    """Creates the keys while the old member counts as dead."""
    old.process.send_signal(signal.SIGSTOP)
    create(new)
    old.process.send_signal(signal.SIGCONT)
    check_late_member(new, old, checks)
