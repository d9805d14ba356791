"""JSON documents and Bloom filters that must stay intact through an upgrade."""

import contextlib
import json
from collections.abc import Sequence

from tests.harness.checks import Checks
from tests.harness.nodes import Node

NUMBERS = range(60)


def document(number: int) -> bytes:
    return json.dumps("x" * 200 * number).encode()


def create(nodes: Sequence[Node]) -> None:
    with contextlib.closing(nodes[0].connect()) as client:
        for number in NUMBERS:
            client.call_patiently("JSON.SET", f"document:{number}", "$", document(number))
            client.call_patiently("BF.ADD", f"filter:{number}", number)


def check_intact(nodes: Sequence[Node], checks: Checks) -> None:
    with contextlib.closing(nodes[0].connect()) as client:
        documents = [client.call_patiently("JSON.GET", f"document:{it}") for it in NUMBERS]
        found = [client.call_patiently("BF.EXISTS", f"filter:{it}", it) for it in NUMBERS]
    checks.holds("all documents are intact", documents == [document(it) for it in NUMBERS])
    checks.holds("all filters are intact", found == [b"1"] * len(NUMBERS))
