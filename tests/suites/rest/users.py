"""ACL users, and the headers that name them."""

import base64

from tests.harness.nodes import Node

PASSWORD = "hush:hush"


def add_user(node: Node, name: str, rules: str = "+@all ~* &*") -> None:
    node.connect().call("ACL", "SETUSER", name, "reset", "on", f">{PASSWORD}", *rules.split())


def basic(name: str, password: str = PASSWORD) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()}


def bearer(name: str, password: str = PASSWORD) -> dict[str, str]:
    return {"Authorization": f"Bearer {name}:{password}"}
