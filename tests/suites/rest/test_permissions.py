"""Every operation of the OpenAPI description, and every command, as users who may not."""

import pytest

from tests.suites.rest.gateway import COLLECTIONS, MIB, op
from tests.suites.rest.users import add_user, basic, bearer

LONG = "7" * (MIB // 8)
OPERATIONS = ("incr", "append", "expire&ttl=1h", "persist", "getdel")
HASH = {"key": "new", "type": "hash", "elements": [["f", "v"]]}
PATCH = [{"op": "remove", "path": "/a"}]
# The requests for each operation that needs more than its path.
REQUESTS = {
    "getValue": [{}, {"key": "long"}, {"key": "long", "Range": "bytes=1-2"}],
    "putValue": [{"body": "8"}, {"body": LONG}, {"body": "8", "If_None_Match": '"a", "b"'}],
    "operate": [{"query": f"op={name}"} for name in OPERATIONS],
    "getDocument": [{"key": "json"}, {"key": "json", "query": "pointer=/a"}],
    "putDocument": [{"key": "json", "body": {"a": 2}}],
    "patchDocument": [
        {"key": "json", "body": {"a": 2}, "Content_Type": "application/merge-patch+json"},
        {"key": "json", "body": PATCH, "Content_Type": "application/json-patch+json"},
    ],
    "deleteDocument": [{"key": "json"}, {"key": "json", "query": "pointer=/a"}],
    "batch": [{"body": {"ops": [op("get", "long"), op("incr", "k"), op("put", "k", value=LONG)]}}],
    "importKeys": [
        {"body": {"key": "k", "value": "8"}, "query": "existing=replace"},
        {"body": HASH, "query": "existing=replace"},
        {"body": HASH, "query": "existing=keep"},
    ],
    "watch": [{"query": "for=1ms"}, {"query": "for=1ms&prefix=k", "Accept": "text/event-stream"}],
    "subscribe": [{"query": "for=1ms&name=news"}, {"query": "for=1ms&pattern=n*"}],
    "subscribeUpstash": [{"query": "for=1ms"}],
    "subscribeUpstashPattern": [{"query": "for=1ms"}],
    "command": [{"body": ["INCR", "k"]}, {"body": ["HGETALL", "hash"]}],
    "pipeline": [{"body": [["INCR", "k"], ["GET", "k"]]}],
    "transaction": [{"body": [["INCR", "k"], ["GET", "k"]]}],
}
for kind, title in zip(COLLECTIONS, ("Hash", "List", "Set", "SortedSet"), strict=True):
    REQUESTS[f"get{title}"] = [{"key": kind}, {"key": kind, "query": "limit=1"}]
    REQUESTS[f"put{title}"] = REQUESTS[f"addTo{title}"] = [{"key": kind, "body": COLLECTIONS[kind]}]
TOPOLOGY = {"listMembers", "discover"}
# Each restricted user's rules, and the operations that they allow. SCAN and INFO take no key.
RESTRICTED = {
    "no-commands": ("-@all ~* &*", TOPOLOGY),
    "other-keys": ("+@all ~other:* &other:*", TOPOLOGY | {"listKeys", "metrics"}),
}


def requests(rest):
    """The operation's name and the arguments of `ask`, for all operations that need a login."""
    for template, methods in rest.ask("GET", "/openapi.json").json["paths"].items():
        for method, operation in methods.items():
            if method == "parameters" or "security" in operation:
                continue
            name = operation["operationId"].removesuffix("Head").removesuffix("InDatabase")
            for request in map(dict, REQUESTS.get(name, [{}])):
                path = template.format(database=1, name="news", key=request.pop("key", "k"))
                path += "?" + request.pop("query", "")
                yield name, {"method": method.upper(), "path": path, **request}


def outcomes(answer):
    """The status of the request, or of each operation in a batch or pipeline."""
    if answer.body.startswith(b'{"results"'):
        return {result["status"] for result in answer.json["results"]}
    if answer.body.startswith((b'[{"error"', b'[{"result"')):
        errors = (result.get("error", "") for result in answer.json)
        return {403 if error.startswith("NOPERM") else 400 if error else 200 for error in errors}
    return {answer.status}


def fill(client):
    for database in (1, 0):
        strings = ["MSET", "k", "7", "long", LONG]
        client.call_all([["SELECT", database], strings, ["HSET", "hash", "f", "v"]])
        client.call_all([["RPUSH", "list", "a"], ["SADD", "set", "a"], ["ZADD", "zset", 1, "a"]])
        client.call("JSON.SET", "json", "$", '{"a":1}')


def contents(rest):
    """All keys with their values, and the versions of strings."""
    return [sorted(rest.ask("GET", f"/v1/db/{n}/bulk").body.splitlines()) for n in (0, 1)]


@pytest.mark.parametrize("login", [basic, bearer])
def test_every_operation_is_refused_unless_the_user_may(rest, node, login):
    client, subscriber, cases = node.connect(), node.connect(), list(requests(rest))
    assert {name for name, _ in cases} > set(REQUESTS)
    add_user(node, "all")
    # The control comes first, so that its connections and feeds exist during the refusals.
    for _, request in cases:
        fill(client)
        answer = rest.ask(**request, **login("all"))
        assert outcomes(answer) <= {200, 201, 204, 206}, request["path"]
        assert b"event: problem" not in answer.body
        assert answer.headers["Cache-Control"] in ("no-store", "private, no-cache")
    fill(client)
    before = contents(rest)
    subscriber.call("SUBSCRIBE", "news")
    for user, (rules, allowed) in RESTRICTED.items():
        add_user(node, user, rules)
        for name, request in cases:
            found = outcomes(rest.ask(**request, **login(user)))
            assert found == {200 if name in allowed else 403}, (user, name, request["path"])
            assert rest.ask(**request, **login(user, "wrong")).status == 401
    assert contents(rest) == before
    client.call("PUBLISH", "news", "first")
    assert subscriber.reply()[2] == b"first"
    subscriber.close()


def test_every_command_is_refused_on_every_upstash_route(rest, node):
    client = node.connect()
    fill(client)
    before, names = contents(rest), client.call("COMMAND", "LIST")
    add_user(node, "none", "-@all ~* &*")
    assert len(names) > 200
    for name in names:
        if any(other.startswith(name + b"|") for other in names):
            continue
        words = name.decode().split("|")
        arity = abs(int(client.call("COMMAND", "INFO", name)[0][1]))
        words += ["k", *["1"] * arity][: arity - len(words)]
        for path, body in (("/", words), ("/pipeline", [words]), ("/multi-exec", [words])):
            answer = rest.ask("POST", path, body, **bearer("none"))
            assert outcomes(answer) == {403} or b"not allowed over REST" in answer.body, words
    assert contents(rest) == before


def test_no_command_changes_the_user_of_a_pooled_connection(rest, node):
    add_user(node, "ada", "+@all ~ada:*")
    auth = ["auth", "default", "any"]
    for attempt in (auth, ["HELLO", 2, *auth], ["reset"], ["ACL", "SETUSER", "ada", "~*"]):
        script = ["EVAL", "return redis.call(unpack(ARGV))", 0, *attempt]
        results = rest.ask("POST", "/pipeline", [attempt, script, ["GET", "k"]], **basic("ada"))
        assert all("error" in result for result in results.json), results.json


@pytest.mark.parametrize("missing", ["multi", "exec"])
def test_a_refused_transaction_runs_nothing_and_leaves_no_state(rest, node, missing):
    add_user(node, "ada", f"+@all ~* -{missing}")
    assert rest.ask("POST", "/multi-exec", [["SET", "k", "v"]], **basic("ada")).status == 403
    assert rest.ask("POST", "/", ["GET", "k"], **basic("ada")).json == {"result": None}
