"""Contract test: /openapi.json describes every response, and every described response occurs."""

import pathlib
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import jsonschema_rs

from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.gateway import COLLECTIONS, IS_FULL, MIB, Gateway, cluster, op

KEY = "/v1/kv/{key}"
KEY_IN_DATABASE = "/v1/db/{database}/kv/{key}"
BINARY = {"$ref": "#/components/schemas/Binary"}
EVENT = {"$ref": "#/components/schemas/ServerSentEvent"}
METHODS = ["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "OPTIONS"]
BODIES = {
    ("PUT", KEY): "1",
    ("POST", KEY): "1",
    ("PUT", "/v1/json/{key}"): {"a": 1},
    ("PATCH", "/v1/json/{key}"): {"b": 2},
    ("POST", "/v1/batch"): {"ops": [op("incr", "n"), op("get", "n"), op("get", "none")]},
    ("POST", "/v1/bulk"): {"key": "imported", "value": "v"},
    ("POST", "/"): ["PING"],
    ("POST", "/pipeline"): [["PING"], ["GET"]],
    ("POST", "/multi-exec"): [["PING"]],
}
BODIES |= {
    (method, f"/v1/{kind}/{{key}}"): body
    for kind, body in COLLECTIONS.items()
    for method in ("PUT", "POST")
}
BODIES |= {
    (method, "/v1/db/{database}" + path.removeprefix("/v1").rstrip("/")): body
    for (method, path), body in BODIES.items()
}


def closed(part):
    """Forbids undescribed fields. Clients must expect new fields; this test must not."""
    if not isinstance(part, dict):
        return part
    more = {"additionalProperties": False} if "properties" in part else {}
    return {name: closed(inner) for name, inner in part.items()} | more


class Contract:
    """Checks responses against the description, and records which of its statuses were seen."""

    def __init__(self, rest):
        self.api = closed(rest.ask("GET", "/openapi.json").json)
        self.responses = {
            (method, path): item[method.lower()]["responses"]
            for path, item in self.api["paths"].items()
            for method in METHODS
            if method.lower() in item
        }
        self.unseen = {(*at, status) for at, all_ in self.responses.items() for status in all_}

    def ask(self, rest, method, path, key=None, query=None, **more):
        kinds = [*COLLECTIONS, "json"]
        key = key or next((f"my-{kind}" for kind in kinds if f"/{kind}/" in path), "k")
        query = query or ("op=append" if method == "POST" and "/kv/" in path else "")
        query = query or ("for=1ms" if path.endswith(("/watch", "subscribe/{name}")) else "")
        query = query or ("for=1ms&name=c" if path.endswith("/channels") else "")
        more.setdefault("body", BODIES.get((method, path)))
        if method == "PATCH":
            more.setdefault("Content_Type", "application/merge-patch+json")
        answer = rest.ask(method, f"{path.format(key=key, name='c', database=0)}?{query}", **more)
        response = self.responses[method, path].get(str(answer.status))
        assert response, f"{method} {path} is not described with {answer}"
        self.check(response, answer)
        self.unseen.discard((method, path, str(answer.status)))
        return answer

    def ask_all(self, rest, **more):
        with ThreadPoolExecutor(len(self.responses)) as pool:
            list(pool.map(lambda at: self.ask(rest, *at, **more), self.responses))

    def check(self, response, answer):
        for name, header in response.get("headers", {}).items():
            header = self.api["components"]["headers"].get(name, header)
            assert name in answer.headers or not header.get("required")
        content = response.get("content")
        if not content:
            assert not answer.body
            return
        media = content.get(answer.headers.get_content_type(), content.get("*/*"))
        assert media is not None, answer
        if media["schema"].get("type") != "string" and media["schema"] not in (BINARY, EVENT):
            schema = media["schema"] | {"components": self.api["components"]}
            jsonschema_rs.validate(schema, answer.json)


def walk_keys(contract, rest, path):
    tag = rest.put("long", "v" * (MIB + 1))
    rest.ask("POST", "/", ["SADD", "set", "a"])
    for method in ("GET", "HEAD"):
        contract.ask(rest, method, path, "set")
        contract.ask(rest, method, path, "none")
        contract.ask(rest, method, path, "long", Accept="application/json")
        contract.ask(rest, method, path, "long", If_None_Match=tag)
        for span in ("", "bytes=0-0", "bytes=-0"):
            contract.ask(rest, method, path, "long", Range=span)
    for method in ("PUT", "PUT", "DELETE", "DELETE"):
        contract.ask(rest, method, path, "brief")
    contract.ask(rest, "PUT", path, body=iter([b"v" * (MIB + 1)]))
    rest.put("k?ttl=1h", "text", Content_Type="a/b", Content_Encoding="br")
    contract.ask_all(rest, If_Match='"other"')
    contract.ask(rest, "POST", path, query="op=persist", body="", If_Match=f'"{1:016}"')
    for key, name in [("k", "incr"), ("k", "getdel"), ("k", "getdel"), ("long", "getdel")]:
        contract.ask(rest, "POST", path, key, f"op={name}", body="")


def walk_collection(contract, rest, path):
    rest.put("text", "v")
    for method in ("DELETE", "DELETE", "GET", "HEAD", "PUT", "PUT", "POST"):
        contract.ask(rest, method, path)
    for method in ("GET", "HEAD"):
        for query in ("", "limit=1", "encoding=json"):
            contract.ask(rest, method, path, query=query)
    for method in ("GET", "HEAD", "POST"):
        contract.ask(rest, method, path, "text")
    for method in ("PUT", "DELETE"):
        contract.ask(rest, method, path, If_None_Match="*")
    contract.ask(rest, "DELETE", path)


def walk_document(contract: Contract, rest: Gateway, path: str) -> None:
    rest.put("text", "v")
    for method in ("DELETE", "PUT", "PUT", "DELETE", "PATCH", "PATCH", "GET", "HEAD"):
        contract.ask(rest, method, path)
    for method in ("GET", "HEAD", "PUT", "PATCH", "DELETE"):
        for key in ("none", "text"):
            contract.ask(rest, method, path, key, "pointer=/a")
        contract.ask(rest, method, path, If_Match='"other"')
        contract.ask(rest, method, path, If_None_Match="*")
    for body in ("[", [{"op": "remove", "path": "/none"}]):
        contract.ask(rest, "PATCH", path, body=body, Content_Type="application/json-patch+json")


def walk_bad_requests(contract, rest):
    contract.ask_all(rest, Host="no host")
    contract.ask_all(rest, Authorization="")
    contract.ask_all(rest, query="q" * 66_000)
    contract.ask_all(rest, Padding="p" * 80_000)
    contract.ask_all(rest, body="0\r\n\r\n", Transfer_Encoding="gzip, chunked")
    contract.ask_all(rest, Content_Encoding="gzip")
    contract.ask(rest, "POST", "/", body=["GET"])
    contract.ask(rest, "POST", "/multi-exec", body=[["GET"]])
    for path in contract.api["paths"]:
        allowed = {method for method in METHODS if (method, path) in contract.responses}
        for method in set(METHODS) - allowed:
            answer = rest.ask(method, path.format(key="k", name="c", database=0))
            assert (answer.status, set(answer.headers["Allow"].split(", "))) == (405, allowed)


def walk_limits(contract, node):
    with Gateway(node, "--body-timeout=1", "--body-bytes-max=1k") as rest:
        assert rest.ask("POST", "/", ["SET", "k", "v" * 2000]).status == 413
        contract.ask_all(rest, Host="elsewhere.example")
        for length in (1, 100 * MIB):
            contract.ask_all(rest, body=None, Content_Length=length)
        for path in ("/v1/bulk", "/v1/db/{database}/bulk"):
            contract.ask(rest, "POST", path, body={"key": "k", "value": "v" * 2000})
            for query in ("existing=replace", None):
                contract.ask(rest, "POST", path, query=query)
    with Gateway(node, "--connections-max=1") as rest:
        assert until(PATIENCE, lambda: walk_crowded(contract, rest))


def walk_crowded(contract, rest):
    """Whether the only allowed connection was obtained, and held during the requests."""
    with rest.open("GET", "/livez") as held:
        contract.ask_all(rest, body=None)
        return held.status == 200


def walk_stopped_node(contract, rest, node):
    """Whether every 504 was seen. That needs a connection that is open when the node is paused."""
    # The pause makes these requests overlap, so that the gateway opens a connection for each.
    redis = node.connect()
    redis.call("CLIENT", "PAUSE", 300)
    redis.close()
    with ThreadPoolExecutor(64) as pool:
        list(pool.map(lambda _: rest.ask("POST", "/", ["KEYS", "*"]), range(64)))
    contract.ask_all(rest)
    node.process.send_signal(signal.SIGSTOP)
    contract.ask_all(rest)
    node.process.send_signal(signal.SIGCONT)
    assert until(PATIENCE, rest.is_up)
    return all(status != "504" for *_, status in contract.unseen)


def walk_troubled_nodes(contract, node):
    redis = node.connect()
    with Gateway(node, "--node-timeout=6") as rest:
        redis.call("CONFIG", "SET", "maxmemory", 1)
        assert until(PATIENCE, lambda: contract.ask(rest, "PUT", KEY).status == 507)
        contract.ask_all(rest)
        assert until(PATIENCE, lambda: walk_stopped_node(contract, rest, node))
    redis.call("CONFIG", "SET", "requirepass", "unknown")
    with Gateway(node, awaited="/livez") as rest:
        contract.ask_all(rest)
    node.kill()
    with Gateway(node, awaited="/livez") as rest:
        contract.ask_all(rest)


def test_every_path_and_status_is_as_described():
    with cluster(1) as (node,), Gateway(node, token="secret") as rest:
        contract = Contract(rest)
        print(f"\n{len(contract.unseen)} statuses of {len(contract.responses)} operations")
        contract.ask_all(rest)
        for path in (KEY, KEY_IN_DATABASE):
            walk_keys(contract, rest, path)
            walk_document(contract, rest, path.replace("kv", "json"))
            for kind in COLLECTIONS:
                walk_collection(contract, rest, path.replace("kv", kind))
        contract.ask(rest, "POST", "/v1/batch", query="encoding=json")
        walk_bad_requests(contract, rest)
        walk_limits(contract, node)
        walk_troubled_nodes(contract, node)
    assert not contract.unseen, sorted(contract.unseen)


def test_schemathesis_finds_nothing(rest, tmp_path):
    """It prints the seed, and a curl command for whatever it finds."""
    settings = pathlib.Path(__file__).with_name("schemathesis.toml")
    command = [pathlib.Path(sys.executable).with_name("schemathesis"), f"--config-file={settings}"]
    command += ["run", f"{rest.url}/openapi.json", f"--header=Authorization: Bearer {rest.token}"]
    command += [f"--request-timeout={PATIENCE}", "--suppress-health-check=too_slow"]
    command += [] if IS_FULL else ["--seed=1", "--max-examples=10"]
    subprocess.run(command, cwd=tmp_path, check=True)
