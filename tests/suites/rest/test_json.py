"""Collections as JSON objects and arrays, and JSON values in a batch."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.gateway import MIB, Gateway, cluster, op, statuses
from tests.suites.rest.test_collections import MANY, each_kind, fill, held
from tests.suites.rest.users import add_user, basic

DOCUMENTS = ["null", "true", '"a"', "1.10", "1e999", "9" * 30, '{"base64": [1, {}]}']


@each_kind
@pytest.mark.parametrize("encoding", ["utf-8", "base64"])
def test_a_response_written_back_replaces_a_key_with_an_equal_one(rest, node, kind, encoding):
    redis, path = node.connect(), f"/v1/db/17/{kind}"
    redis.call_all([("SELECT", 17), ("SET", b"a/\xff", "old", "EX", 1000)])
    fill(redis, kind, "k", [b"", b"\xfe", b'"\n', *MANY[:600]])
    body = rest.ask("GET", f"{path}/k?encoding={encoding}").body
    assert rest.ask("PUT", f"{path}/a/%ff?encoding={encoding}", body).status == 204
    assert held(redis, b"a/\xff") == held(redis, "k")
    assert rest.ask("GET", f"/v1/{kind}/k").status == 404


@each_kind
def test_pages_add_up_to_the_collection(rest, node, kind):
    fill(node.connect(), kind, "k", MANY)
    pages = [{"elements": [], "cursor": "0"}]
    while cursor := pages[-1]["cursor"]:
        pages.append(rest.ask("GET", f"/v1/{kind}/k?limit=500&cursor={cursor}").json)
    paged = [element for page in pages for element in page["elements"]]
    order = set if kind in ("hash", "set") else list
    assert len(pages) > 3 and order(paged) == order(rest.ask("GET", f"/v1/{kind}/k").json)
    assert rest.ask("GET", f"/v1/{kind}/k?cursor={2**64 - 1}").status == 200
    assert rest.ask("GET", f"/v1/{kind}/none?limit=1").status == 404


def test_post_keeps_the_ttl_and_an_empty_put_deletes(rest):
    assert rest.ask("PUT", "/v1/hash/k?ttl=1h", '{"a":1.10}', If_None_Match="*").status == 201
    assert rest.ask("POST", "/v1/hash/k", [["b", True]]).json == {"added": 1}
    read = rest.ask("GET", "/v1/hash/k")
    assert read.json == {"a": "1.10", "b": "true"}
    assert 3_000_000 < int(read.headers["Piccolo-TTL-Ms"]) <= 3_600_000
    assert rest.ask("PUT", "/v1/hash/k", {}).status == 204
    assert rest.ask("GET", "/v1/hash/k").status == 404


def test_scores_keep_their_value(rest):
    scores = ["-inf", -1.7976931348623157e308, 0, 5e-324, 1e-7, 0.1, 2**53, 1e21, "inf"]
    pairs = [[str(at), score] for at, score in enumerate(scores)]
    rest.ask("PUT", "/v1/zset/k", dict(reversed(pairs)))
    assert rest.ask("GET", "/v1/zset/k").json == pairs


def test_a_reader_never_sees_a_partial_replacement(rest):
    def replace_and_read(number):
        rest.ask("PUT", "/v1/list/k", [number] * 1000)
        return rest.ask("GET", "/v1/list/k").json

    with ThreadPoolExecutor(4) as pool:
        assert all(seen == seen[:1] * 1000 for seen in pool.map(replace_and_read, range(60)))


def test_a_refused_request_names_its_cause_and_changes_nothing(rest, node):
    node.connect().call("HSET", "binary", b"\xff", "v")
    rest.ask("PUT", "/v1/list/k", ["old"])
    for request, body, status, cause in [
        ("PUT list/k", {}, 400, "is an array"),
        ("PUT list/k", "", 400, '["a","b"]'),
        ("PUT list/k", ["a", None], 400, "element 1"),
        ("PUT list/k", ["\ud800"], 400, "surrogate"),
        ("PUT hash/k", {"a": {"b": 1}}, 400, "?encoding=json"),
        ("PUT hash/k", ["a", "b"], 400, "not a pair"),
        ("PUT zset/k", {"a": "nan"}, 400, "score"),
        ("PUT zset/k", '{"a":1e999}', 400, "range"),
        ("PUT set/k?encoding=base64", ["?"], 400, "base64"),
        ("PUT set/k?encoding=hex", ["a"], 400, "encoding"),
        ("PUT set/k?ttl=keep", ["a"], 400, "60s"),
        ("PUT set/", ["a"], 400, "/v1/set/KEY"),
        ("PUT list/k", [0] * 100_001, 413, "POST"),
        ("POST list/k", [], 400, "at least one"),
        ("POST list/k?ttl=1s", ["a"], 400, "op=expire"),
        ("POST set/k", ["a"], 409, "not a set"),
        ("GET list/k?limit=0", None, 400, "1 to 100000"),
        ("GET list/k?encoding=json", None, 406, "not JSON"),
        ("GET hash/binary", None, 406, "?encoding=base64"),
    ]:
        method, path = request.split()
        problem = rest.ask(method, f"/v1/{path}", body).json
        assert problem["status"] == status and cause in problem["detail"], request
    assert rest.ask("PUT", "/v1/list/k", ["a"], If_None_Match="*").status == 412
    assert rest.ask("PUT", "/v1/list/k", ["a"], If_Match='"other"').status == 400
    assert rest.ask("GET", "/v1/list/k").json == ["old"]
    assert rest.ask("GET", "/v1/hash/binary?encoding=base64").json == {"/w==": "dg=="}


def test_a_collection_beyond_the_limits_is_read_in_pages(rest, node):
    rest.ask("PUT", "/v1/list/many", [0] * 100_000)
    assert len(rest.ask("GET", "/v1/list/many").json) == 100_000
    rest.ask("POST", "/v1/list/many", [0])
    fill(node.connect(), "list", "long", ["v" * MIB] * 17)
    fill(node.connect(), "list", "escaped", ["a", bytes(3 * MIB)])
    for key in ("many", "long", "escaped"):
        problem = rest.ask("GET", f"/v1/list/{key}").json
        assert problem["status"] == 406 and "?limit=" in problem["detail"]
        assert rest.ask("GET", f"/v1/list/{key}?limit=1").json["cursor"] == "1"


def test_a_replacement_beyond_the_limits_of_a_node_keeps_the_old_elements():
    with cluster(1, "--value-bytes-max=1m") as (node,), Gateway(node) as rest:
        rest.ask("PUT", "/v1/list/k", ["old"])
        for method in ("PUT", "POST"):
            for length in (MIB + 1, 12 * MIB):
                assert rest.ask(method, "/v1/list/k", ["v" * length]).status == 413
        node.connect().call("CONFIG", "SET", "maxmemory", 1)
        assert until(PATIENCE, lambda: rest.ask("PUT", "/v1/kv/other", "v").status == 507)
        assert rest.ask("PUT", "/v1/list/k", ["new"]).status == 507
        assert rest.ask("GET", "/v1/list/k").json == ["old"]


def test_a_login_that_may_not_add_elements_reads_but_does_not_replace(node):
    node.connect().call("SADD", "k", "old")
    add_user(node, "reader", "+@read ~*")
    add_user(node, "deleter", "+@all -sadd ~*")
    with Gateway(node, "--read-token=public", token="secret") as rest:
        for login in (basic("reader"), basic("deleter"), {"Authorization": "Bearer public"}):
            for method in ("PUT", "POST"):
                assert rest.ask(method, "/v1/set/k", ["new"], **login).status == 403
            assert rest.ask("GET", "/v1/set/k", **login).json == ["old"]


def test_json_is_stored_and_returned_as_written(rest):
    array = f"[{','.join(DOCUMENTS)}]\n"
    rest.ask("PUT", "/v1/list/l?encoding=json", array)
    assert rest.ask("GET", "/v1/list/l").json == DOCUMENTS
    assert rest.ask("GET", "/v1/list/l?encoding=json").body.decode() == array
    for text in [*DOCUMENTS, json.dumps(["v" * 100_000]), json.dumps(["v" * MIB])]:
        batch = json.dumps({"ops": [op("put", "k", value="@"), op("get", "k")]})
        answer = rest.ask("POST", "/v1/batch?encoding=json", batch.replace('"@"', text))
        assert (f'"value":{text},"encoding":"json"' in answer.body.decode()) == (len(text) < MIB)
        stored = rest.get("k")
        assert (stored.body.decode(), stored.headers["Content-Type"]) == (text, "application/json")


def test_a_json_batch_still_handles_other_values(rest):
    ops = [op("put", "k", value="1,", encoding="utf-8"), op("append", "k", value="2")]
    ops += [op("put", "j", value=[], encoding="json"), op("getdel", "k", value=None)]
    results = rest.ask("POST", "/v1/batch?encoding=json", {"ops": ops}).json["results"]
    assert statuses(results) == [201, 200, 201, 200]
    assert (results[3]["value"], results[3]["encoding"]) == ("1,2", "utf-8")
    assert rest.batch([op("get", "j")])[0]["value"] == "[]"


def test_a_batch_without_the_parameter_takes_only_strings(rest):
    for fields, cause in [
        ({"value": 1}, "value is not a string"),
        ({"value": None}, "value is missing"),
        ({"value": "a", "encoding": "json"}, "?encoding=json"),
    ]:
        answer = rest.ask("POST", "/v1/batch", {"ops": [op("put", "k", **fields)]})
        assert answer.status == 400 and cause in answer.json["detail"]
