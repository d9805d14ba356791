"""JSON documents at /v1/json, and on the other routes."""

import json
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any

import pytest

from tests.harness.nodes import Node
from tests.harness.resp import Refused
from tests.suites.rest.events import watching
from tests.suites.rest.gateway import MIB, Answer, Gateway, cluster, op, statuses
from tests.suites.rest.users import add_user, bearer

PATH = "/v1/json/k"
JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
ADA = {"name": "Ada", "tags": ["a", "b"], "0": {"a/b~ \u00e9": None, "": 1}}


def read(rest: Gateway, query: str = "", **headers: str) -> Answer:
    return rest.ask("GET", f"{PATH}?{query}", **headers)


def put(rest: Gateway, value: Any, query: str = "", **headers: str) -> Answer:
    return rest.ask("PUT", f"{PATH}?{query}", json.dumps(value), **headers)


def delete(rest: Gateway, query: str = "", **headers: str) -> Answer:
    return rest.ask("DELETE", f"{PATH}?{query}", **headers)


def patch(rest: Gateway, steps: Any, query: str = "", **headers: str) -> Answer:
    return rest.ask("PATCH", f"{PATH}?{query}", steps, Content_Type=JSON_PATCH, **headers)


def merge(rest: Gateway, value: Any, query: str = "", **headers: str) -> Answer:
    return rest.ask("PATCH", f"{PATH}?{query}", value, Content_Type=MERGE_PATCH, **headers)


def step(name: str, path: str, value: Any = None) -> dict[str, Any]:
    return {"op": name, "path": path, "value": value}


def problem(answer: Answer) -> tuple[int, str]:
    return answer.status, answer.json["type"].removeprefix("urn:piccolo:problem:")


def test_a_pointer_reads_what_a_redis_client_wrote(rest: Gateway, node: Node) -> None:
    assert problem(read(rest)) == (404, "no-such-key")
    node.connect().call("JSON.SET", "k", "$", json.dumps(ADA))
    for pointer, value in {"": ADA, "/tags/0": "a", "/0/": 1, "/0/a~1b~0+%C3%A9": None}.items():
        got, head = (rest.ask(it, f"{PATH}?pointer={pointer}") for it in ("GET", "HEAD"))
        assert got.json == value
        del got.headers["Date"], head.headers["Date"]
        assert dict(head.headers) == dict(got.headers)
    for pointer in ("/", "/none", "/tags/2", "/tags/-", "/tags/-1", "/tags/00", "/name/0"):
        assert problem(read(rest, f"pointer={pointer}")) == (404, "no-such-value"), pointer
    for pointer, position in {"$.name": 1, "name": 1, "/a%ff": 3}.items():
        answer = read(rest, f"pointer={pointer}")
        assert answer.status == 400 and f"position {position}" in answer.json["detail"]


def test_put_replaces_adds_and_appends(rest: Gateway, node: Node) -> None:
    assert problem(put(rest, 1, "pointer=/a")) == (404, "no-such-key")
    assert [put(rest, it).status for it in (None, {"a": [0]})] == [201, 204]
    assert [put(rest, 1, f"pointer={it}").status for it in ("/a/0", "/a/-", "/0")] == [
        204,
        201,
        201,
    ]
    for pointer in ("/none/a", "/a/9", "/a/name", "/0/a"):
        assert problem(put(rest, 2, f"pointer={pointer}")) == (409, "conflict")
    assert node.connect().call("JSON.GET", "k") == b'{"a":[1,1],"0":1}'


def test_deleting_the_last_member_keeps_the_document(rest: Gateway) -> None:
    put(rest, {"a": 1})
    for query, remaining in (("pointer=/a", 200), ("", 404)):
        assert [delete(rest, query).status for _ in range(2)] == [204, 404]
        assert delete(rest, f"{query}&missing=ok").status == 204
        assert delete(rest, f"{query}&missing=ok", If_Match="*").status == 412
        assert read(rest).status == remaining


def test_a_json_patch_applies_all_steps_or_none(rest: Gateway) -> None:
    assert patch(rest, []).status == 404
    tag = put(rest, ADA).headers["ETag"]
    steps = [step("add", "/0", "c"), step("remove", "/1")]
    for last, wanted in [
        (step("test", "/0", "a"), (409, "conflict")),
        (step("remove", "/2"), (409, "conflict")),
        (step("append", "/0"), (400, "bad-request")),
        (step("add", "0"), (400, "bad-request")),
    ]:
        answer = patch(rest, [*steps, last], "pointer=/tags&ttl=1h")
        assert (problem(answer), answer.json["step"]) == (wanted, 2)
    assert problem(patch(rest, steps[0])) == (400, "bad-request")
    assert problem(patch(rest, steps, "pointer=/none")) == (404, "no-such-value")
    assert read(rest, If_Match=tag).json == ADA
    assert patch(rest, steps, "pointer=/tags").status == 204
    assert read(rest).json == ADA | {"tags": ["c", "b"]}


def test_a_step_may_repeat_a_name_only_inside_its_value(rest: Gateway) -> None:
    put(rest, {})
    valid = '{"op":"add","path":"/a","value":[0,{"b":1,"b":2}]}'
    for member in ('"op":"remove"', r'"p\u0061th":"/b"', '"value":1'):
        answer = patch(rest, f"[{valid},{valid[:-1]},{member}}}]")
        assert (answer.status, answer.json["step"], read(rest).json) == (400, 1, {})
    assert patch(rest, f"[{valid}]").status == 204


def test_a_put_has_an_etag_only_if_the_stored_value_equals_its_body(rest: Gateway) -> None:
    def exact(text: str | bytes) -> Any:
        return json.loads(text, parse_float=Decimal, object_pairs_hook=tuple)

    texts = [str(it) for it in (2**64 - 1, 2**64, -(2**63), -(2**63) - 1, 10**23, 0.1 + 0.2)]
    texts += ["1.10", "-0", "0e9", "1E+3", "1e-999", "4e-324", "0.10000000000000001"]
    texts += [r'"\"1e-999\u00e9"', r'["\\",1e-999]', '{"a":{"a":true},"b":{"a":"a"}}']
    texts += ['{"a":1,"b":{},"a":2}', r'{"a":1,"\u0061":2}']
    for text in texts:
        for query, body in (("", f'{{ "v" : {text} }}'), ("pointer=/v", text)):
            written, stored = rest.ask("PUT", f"{PATH}?{query}", body), read(rest, query)
            wanted = stored.headers["ETag"] if exact(stored.body) == exact(body) else None
            assert (written.status < 300, written.headers.get("ETag")) == (True, wanted), body


def test_a_merge_patch_creates_changes_and_removes(rest: Gateway) -> None:
    assert merge(rest, {}, If_Match="*").status == 412
    assert merge(rest, {"a": {"b": 1, "c": 2}, "none": None}).status == 201
    assert merge(rest, {"b": None, "d": [None]}, "pointer=/a").status == 204
    assert merge(rest, {"f": None}, "pointer=/e").status == 201
    assert read(rest).json == {"a": {"c": 2, "d": [None]}, "e": {}}


def test_a_patch_must_name_its_format(rest: Gateway) -> None:
    for headers in ({}, {"Content_Type": "application/json"}):
        answer = rest.ask("PATCH", PATH, {}, **headers)
        assert problem(answer) == (415, "unsupported-patch")
        assert answer.headers["Accept-Patch"] == f"{JSON_PATCH}, {MERGE_PATCH}"
    spelling = f"{MERGE_PATCH.upper()} ; charset=utf-8"
    assert rest.ask("PATCH", PATH, {}, Content_Type=spelling).status == 201
    assert rest.metric('http_requests_total{code="201",method="PATCH",route="/v1/json/{key}"}') == 1


def test_every_method_checks_the_version_of_the_document(rest: Gateway) -> None:
    old, tag = (put(rest, ADA).headers["ETag"] for _ in range(2))
    for write in (
        lambda **headers: put(rest, ADA, **headers),
        lambda **headers: put(rest, 1, "pointer=/new", **headers),
        lambda **headers: merge(rest, {"new": 2}, **headers),
        lambda **headers: patch(rest, [step("add", "/new", 3)], **headers),
        lambda **headers: delete(rest, "pointer=/new", **headers),
    ):
        for unmet in ({"If_Match": old}, {"If_Match": f"W/{tag}"}, {"If_None_Match": tag}):
            answer = write(**unmet)
            assert (answer.status, answer.headers["ETag"]) == (412, tag)
        old, tag = tag, write(If_Match=f"{old}, {tag}", If_None_Match=old).headers["ETag"]
        assert read(rest, "pointer=/name", If_None_Match=tag).status == 304
        assert read(rest, "pointer=/name", If_None_Match=old).json == "Ada"
        assert read(rest, If_Match=old).status == 412
    assert delete(rest, If_Match=old).status == 412
    assert rest.ask("DELETE", "/v1/kv/k", If_Match=tag).status == 204


def test_a_star_tests_the_value_at_the_pointer(rest: Gateway) -> None:
    for query in ("", "pointer=/a"):
        assert put(rest, {}, query, If_Match="*").status == 412
        assert [put(rest, {}, query, If_None_Match="*").status for _ in range(2)] == [201, 412]
        assert put(rest, {}, query, If_Match="*").status == 204


def test_concurrent_writers_lose_no_update(rest: Gateway) -> None:
    def work(number: int) -> None:
        assert patch(rest, [step("add", "/a/-", number), step("add", "/b/-", number)]).status == 204
        status = 412
        while status == 412:
            seen = read(rest, "pointer=/count")
            status = put(
                rest, seen.json + 1, "pointer=/count", If_Match=seen.headers["ETag"]
            ).status

    put(rest, {"a": [], "b": [], "count": 0})
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(40)))
    final = read(rest).json
    assert (final["count"], sorted(final["a"]), final["a"]) == (40, list(range(40)), final["b"])


def test_only_a_put_of_the_root_removes_the_ttl(rest: Gateway) -> None:
    def hours(written: Answer) -> int:
        answer = read(rest, If_Match=written.headers["ETag"])
        assert answer.status == 200
        return round(int(answer.headers.get("Piccolo-TTL-Ms", 0)) / 3_600_000)

    rest.put("k?ttl=5h", "a string")
    assert hours(put(rest, {}, "ttl=keep")) == 5
    assert hours(put(rest, {}, "ttl=1h")) == hours(put(rest, 1, "pointer=/a")) == 1
    assert hours(merge(rest, {"b": 1}, "ttl=2h")) == hours(delete(rest, "pointer=/a")) == 2
    assert hours(patch(rest, [])) == 2
    assert hours(put(rest, {})) == 0


def test_a_body_is_read_as_windows_saves_it(rest: Gateway) -> None:
    text = '\ufeff{\r\n\t"\u00e9": [1, 2]\r\n}\r\n'
    assert rest.ask("PUT", PATH, text.encode()).status == 201
    broken = text.replace("2", "?").encode()
    for answer in (rest.ask("PUT", PATH, broken), merge(rest, broken), patch(rest, broken)):
        assert (answer.status, answer.json["offset"]) == (400, broken.index(b"?"))
        assert "line 2 column" in answer.json["detail"]
    assert "UTF-16" in rest.ask("PUT", PATH, text.encode("utf-16-le")).json["detail"]
    assert rest.ask("PUT", PATH, "").status == 400
    assert read(rest).json == {"\u00e9": [1, 2]}


def test_input_beyond_a_limit_changes_nothing() -> None:
    with cluster(1, "--value-bytes-max=100000") as (node,), Gateway(node) as rest:
        tag = put(rest, ["x" * 60_000]).headers["ETag"]
        for answer in (
            put(rest, "x" * 110_000),
            put(rest, "x" * 60_000, "pointer=/-"),
            patch(rest, [{"op": "copy", "from": "", "path": "/-"}] * 60),
            rest.ask("PUT", PATH, "[" * 50_000),
            rest.ask("PUT", f"{PATH}?pointer=/0", "[" * 128 + "]" * 128),
        ):
            assert problem(answer) == (413, "body-too-large"), answer
        assert read(rest).headers["ETag"] == tag


def test_each_route_refuses_the_other_types(rest: Gateway, node: Node) -> None:
    node.connect().call("RPUSH", "k", "{}")
    answers = [read(rest), put(rest, 1, "pointer=/a"), delete(rest, "pointer=/a")]
    answers += [patch(rest, []), merge(rest, {})]
    assert put(rest, []).status == 204
    node.connect().call("BF.ADD", "filter", "a")
    for path in ("kv/k", "list/k", "kv/filter", "hash/filter", "json/filter"):
        answers.append(rest.ask("GET", f"/v1/{path}"))
    answers += [
        rest.ask("POST", "/v1/list/k", ["a"]),
        rest.ask("POST", "/v1/hash/filter", {"a": 1}),
    ]
    assert {problem(answer) for answer in answers} == {(409, "wrong-type")}
    assert "/v1/json" in rest.get("k").json["detail"]
    for key in ("k", "filter"):
        ops = [op(name, key) for name in ("get", "incr", "getdel", "persist", "delete", "get")]
        assert statuses(rest.batch(ops)) == [409, 409, 409, 200, 204, 404]


def test_a_watch_names_the_type_and_the_version(rest: Gateway, node: Node) -> None:
    with watching(rest) as events:
        for query in ("", "pointer=/a"):
            version = put(rest, {}, query).headers["ETag"].strip('"')
            assert next(events).data == {
                "key": "k",
                "version": version,
                "type": "json",
                "ttl_ms": None,
            }
        node.connect().call("BF.ADD", "filter", "a")
        assert next(events).data["type"] == "bloom"


def test_writes_cause_keyspace_notifications() -> None:
    with cluster(1) as (node,), Gateway(node) as rest:
        node.connect().call("CONFIG", "SET", "notify-keyspace-events", "KAn")
        with watching(rest, "/v1/channels?name=__keyspace@0__:k") as events:
            put(rest, {}, "ttl=1h")
            merge(rest, {"a": 1})
            patch(rest, [step("test", "/a", 2)])
            patch(rest, [step("add", "/a", 2)])
            delete(rest, "pointer=/a")
            delete(rest)
            wanted = ["new", "json.set", "expire", "json.merge", "json.set", "json.del", "del"]
            assert [next(events).data["message"] for _ in wanted] == wanted


def test_an_export_has_documents_and_names_bloom_filters(rest: Gateway, node: Node) -> None:
    redis = node.connect()
    redis.call("SELECT", 16)
    redis.call("BF.ADD", "filter", "a")
    documents = {"ada": ADA, "null": None, "deep": json.loads("[" * 128 + "]" * 128)}
    for key, value in documents.items():
        rest.ask("PUT", f"/v1/db/16/json/{key}?ttl=1h", json.dumps(value))
    assert set(rest.ask("GET", "/v1/db/16/keys").json["keys"]) == {*documents, "filter"}
    export = rest.ask("GET", "/v1/db/16/bulk").body
    assert b'{"key":"filter","type":"bloom","left_out":true}' in export.splitlines()
    rest.put("ada", "a string")
    counts = rest.ask("POST", "/v1/bulk?existing=keep", export).json
    assert (counts, rest.get("ada").status) == ({"imported": 2, "kept": 1, "left_out": 1}, 200)
    assert rest.ask("POST", "/v1/bulk?existing=replace", export).json["imported"] == 3
    for key, value in documents.items():
        assert rest.ask("GET", f"/v1/json/{key}").json == value
        assert node.connect().call("PEXPIRETIME", key) == redis.call("PEXPIRETIME", key)


def test_a_bad_line_keeps_its_key_and_an_expired_one_deletes_it(rest: Gateway) -> None:
    put(rest, ADA)
    for fields in ('"document":1e999', '"type":"hash","document":1', '"type":"json","value":1'):
        answer = rest.ask("POST", "/v1/bulk?existing=replace", f'\n{{"key":"k",{fields}}}')
        assert (answer.status, answer.json["line"], read(rest).json) == (400, 2, ADA)
    line = {"key": "k", "document": 1, "expires_at_ms": 1}
    counts = rest.ask("POST", "/v1/bulk?existing=replace", line).json
    assert (counts["expired"], read(rest).status) == (1, 404)


def test_a_document_may_be_longer_than_the_reply_to_a_command(rest: Gateway) -> None:
    value = "x" * (16 * MIB + 1)
    assert rest.ask("PUT", "/v1/db/16/json/k", [value]).status == 201
    assert rest.ask("GET", "/v1/db/16/bulk").json["document"] == [value]


def test_permissions_apply_to_each_method(node: Node) -> None:
    with Gateway(node, "--read-token=reader", token="secret") as rest:

        def allowed(login: dict[str, str]) -> set[str]:
            put(rest, ADA)
            answers = {
                "read": read(rest, **login),
                "put": put(rest, {}, "ttl=1h", **login),
                "merge": merge(rest, {}, **login),
                "patch": patch(rest, [], **login),
                "delete": delete(rest, **login),
            }
            assert {it.status for it in answers.values()} <= {200, 204, 403}
            return {name for name, it in answers.items() if it.status != 403}

        assert allowed({"Authorization": "Bearer reader"}) == {"read"}
        for name, rules, wanted in [
            ("json", "~k +@json", {"read", "put", "merge", "patch", "delete"}),
            ("json-reader", "~k +@read", {"read"}),
            # The step `test` reveals values.
            ("json-writer", "%W~k +@all", {"put", "merge", "delete"}),
            ("json-elsewhere", "~other +@all", set()),
            ("no-json", "~k +@all -@json", set()),
            ("json-denied", "~k +@all -json.del -json.set", {"read", "merge"}),
        ]:
            add_user(node, name, rules)
            assert allowed(bearer(name)) == wanted, rules


def test_a_page_of_an_allowed_origin_may_patch(node: Node) -> None:
    origin = "https://app.example"
    with Gateway(node, f"--cors-origins={origin}") as rest:
        answer = rest.ask("OPTIONS", PATH, Origin=origin, Access_Control_Request_Method="PATCH")
        assert "PATCH" in answer.headers["Access-Control-Allow-Methods"]
        answer = merge(rest, {}, Origin=origin)
        assert "accept-patch" in answer.headers["Access-Control-Expose-Headers"]


def test_the_commands_refuse_wrong_options_and_transactions(node: Node) -> None:
    redis = node.connect()
    for options in ("IFMATCH", "IFMATCH 1,x", "IFMATCH * IFMATCH *", "PX 1 PERSIST", "PX 0", "NX"):
        with pytest.raises(Refused, match=r"syntax error|invalid expire time"):
            redis.call("PICCOLO.JSON.SET", "k", "", "1", *options.split())
    with pytest.raises(Refused, match="syntax error"):
        redis.call("PICCOLO.JSON.GET", "k", "", "PERSIST")
    redis.call("MULTI")
    with pytest.raises(Refused, match="not allowed"):
        redis.call("PICCOLO.JSON.GET", "k", "")
