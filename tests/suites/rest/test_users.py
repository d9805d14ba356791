"""Logins of ACL users: their sessions, their end, browsers, and the audit log."""

import concurrent.futures
import contextlib
import re

import pytest

from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.events import brief, stream
from tests.suites.rest.gateway import Gateway, cluster, op
from tests.suites.rest.users import PASSWORD, add_user, basic, bearer


@contextlib.contextmanager
def streams(rest, user, name):
    """A watch of the prefix `name` and a subscription to that channel, after their `ready`."""
    with (
        stream(rest, f"/v1/watch?prefix={name}", **bearer(user)) as changes,
        stream(rest, f"/v1/channels?name={name}", **bearer(user)) as messages,
    ):
        assert next(changes).name == next(messages).name == "ready"
        yield changes, messages


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ("DELUSER ada", 401),
        ("SETUSER ada off", 401),
        ("SETUSER ada resetpass >new", 401),
        ("SETUSER ada resetkeys resetchannels", 403),
    ],
)
def test_a_change_of_the_user_ends_its_requests_and_streams_only(rest, node, change, status):
    for user in ("ada", "bob"):
        add_user(node, user, "+@all ~a* &a")
    with streams(rest, "ada", "a") as ended, streams(rest, "bob", "a") as (changes, messages):
        assert rest.get("a", **basic("ada")).status == 404
        node.connect().call("ACL", *change.split())
        for events in ended:
            assert [(event.name, event.data["status"]) for event in events] == [("problem", status)]
        assert until(PATIENCE, lambda: rest.get("a", **basic("ada")).status == status)
        rest.put("a", "v", **basic("bob"))
        rest.ask("POST", "/v1/channels/a", "m", **basic("bob"))
        assert (brief(next(changes)), next(messages).data["message"]) == (("put", "a", "v"), "m")
    add_user(node, "ada")
    assert until(PATIENCE, lambda: rest.get("a", **basic("ada")).body == b"v")


def test_a_gateway_admits_only_users_while_the_default_user_is_off():
    with cluster(1) as [node]:
        add_user(node, "ada")
        add_user(node, "gateway", "")
        node.connect().call("ACL", "SETUSER", "default", "off")
        with Gateway(
            node, "--users=require", "--node-user=gateway", f"--node-password={PASSWORD}"
        ) as rest:
            rest.put("k", "v", **basic("ada"), Host="piccolo.example")
            refusal = rest.get("k")
            assert refusal.status == 401
            assert refusal.headers.get_all("WWW-Authenticate")[1].startswith("Basic realm=")


def test_tokens_have_the_permissions_of_the_gateways_user(node):
    add_user(node, "web", "+@all ~web:*")
    with Gateway(node, "--node-user=web", f"--node-password={PASSWORD}", token="a:b") as rest:
        rest.put("web:k", "v")
        assert rest.get("k").status == rest.ask("POST", "/", ["GET", "k"]).status == 403
        for name in ("default", ""):
            assert rest.get("k", **basic(name)).status == 401


def test_the_credentials_of_a_proxy_are_ignored_with_a_warning_by_default(node, tmp_path):
    with Gateway(node, users=False, log=tmp_path / "log") as rest:
        assert rest.get("k", **basic("proxy")).status == 404
        assert until(PATIENCE, lambda: "ignored without --users" in rest.log.read_text())
    with Gateway(node, "--users=allow") as rest:
        assert rest.get("k", **basic("proxy")).status == 401


def test_sessions_are_bounded_and_wrong_passwords_take_none(rest, node):
    add_user(node, "ada")
    add_user(node, "open", "nopass +@all ~* &*")
    rest.put("k", "v", **basic("ada"))
    assert {rest.get("k", **basic("ada", str(n))).status for n in range(300)} == {401}
    assert rest.metric("user_sessions") == 1
    assert {rest.get("k", **basic("open", str(n))).status for n in range(10)} == {200}
    assert rest.metric("user_sessions") == 1 + 4
    with contextlib.ExitStack() as stack:
        for n in range(6, 10):
            stack.enter_context(stream(rest, "/v1/channels?name=c", **basic("open", str(n))))
        assert rest.get("k", **basic("open", "fifth")).status == 503
        assert rest.get("k", **basic("ada")).status == 200


def test_the_feeds_of_a_session_are_bounded_and_shared_by_longer_prefixes(rest, node):
    def watch(prefix):
        path = f"/v1/watch?prefix={prefix}"
        return stack.enter_context(rest.open("GET", path, **basic("ada"))).status

    add_user(node, "ada")
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(32) as pool:
        assert set(pool.map(watch, [f"{n}:" for n in range(32)])) == {200}
        assert (watch("other"), watch("7:longer")) == (503, 200)


def test_an_idle_session_closes_its_connections(node, members):
    def has_native_connections():
        lists = b"".join(member.connect().call("CLIENT", "LIST") for member in members)
        return re.search(rb"name=cerializer.* user=idle", lists)

    add_user(node, "idle")
    with Gateway(node, "--idle-timeout=1", "--body-timeout=1") as rest:
        with streams(rest, "idle", "a"):
            rest.put("k", "v", **basic("idle"))
            assert has_native_connections()
        assert until(PATIENCE, lambda: not has_native_connections())
        assert rest.metric("user_sessions") == 0


def test_other_sites_cannot_use_remembered_basic_credentials(node):
    def increment(**headers):
        return rest.ask("POST", "/", ["INCR", "k"], **headers).status

    add_user(node, "ada")
    with Gateway(node, "--users=require", "--cors-origins=*,https://app.example") as rest:
        for foreign in ({"Origin": "https://other.example"}, {"Sec_Fetch_Site": "same-site"}):
            assert increment(**foreign, **basic("ada")) == 403
            assert rest.get("k", **foreign, **basic("ada")).status == 403
            assert rest.get("k", **foreign, **bearer("ada")).status == 404
        for origin in (rest.url, "https://app.example"):
            assert increment(Origin=origin, **basic("ada")) == 200


def test_the_audit_log_names_user_and_client_but_no_secret(node, tmp_path):
    add_user(node, "ada", "")
    with Gateway(node, token="secret", log=tmp_path / "log") as rest:
        rest.get("k", **basic("eve\nforged"))
        rest.get("k", Authorization="Bearer hush")
        rest.ask("PUT", "/v1/kv/k", "hush", **basic("ada"))
        rest.ask("POST", "/v1/batch", {"ops": [op("put", "k", value="hush")]}, **basic("ada"))
        rest.ask("POST", "/pipeline", [["SET", "k", "hush"]], **bearer("ada"))
        assert until(PATIENCE, lambda: "/pipeline" in rest.log.read_text())
    log = rest.log.read_text()
    assert re.findall(r'event=(\S+) user="(.*)" client="127.0.0.1:\d+" detail="(.*)"', log) == [
        ("auth-failed", r"eve\x0aforged", "GET /v1/kv/{key}"),
        ("auth-failed", "", "GET /v1/kv/{key}"),
        ("denied", "ada", "PUT /v1/kv/{key}"),
        ("denied", "ada", "POST /v1/batch"),
        ("denied", "ada", "POST /pipeline"),
    ]
    assert "hush" not in log
