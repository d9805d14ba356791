"""Keys in databases other than database 0."""

import pytest

from tests.suites.rest.gateway import MIB, op


@pytest.mark.parametrize("size", [10, 2 * MIB])
@pytest.mark.parametrize("database", [1, 16])
def test_a_key_is_in_the_database_of_its_path(rest, node, database, size):
    path, value, redis = f"/v1/db/{database}/kv/k", b"v" * size, node.connect()
    rest.put("k", "first")
    assert rest.ask("PUT", path, value).status == 201
    assert rest.ask("POST", f"{path}?op=append", "!").json["length"] == size + 1
    redis.call("SELECT", database)
    assert rest.ask("GET", path).body == redis.call("GET", "k") == value + b"!"
    assert rest.ask("GET", path, Range="bytes=-2").body == b"v!"
    assert rest.ask("POST", f"/v1/db/{database}", ["STRLEN", "k"]).json == {"result": size + 1}
    assert [rest.ask("DELETE", path).status for _ in range(2)] == [204, 404]
    assert rest.get("k").body == b"first"
    assert rest.ask("POST", "/", ["GET", "k"]).json == {"result": "first"}


@pytest.mark.parametrize(("source", "target"), [(1, 16), (17, 2)])
def test_many_keys_go_from_one_database_to_another(rest, node, source, target):
    values, redis = {"short": "v", "long": "v" * 2 * MIB}, node.connect()
    rest.put("short", "first")
    puts = [op("put", key, value=value) for key, value in values.items()]
    assert rest.ask("POST", f"/v1/db/{source}/batch", {"ops": puts}).status == 200
    export = f"/v1/db/{source}/bulk"
    assert export in rest.ask("GET", f"/v1/db/{source}/watch?for=1ms").body.decode()
    lines = rest.ask("GET", export).body
    assert rest.ask("POST", f"/v1/db/{target}/bulk", lines).json["imported"] == 2
    redis.call("SELECT", target)
    assert {key: redis.call("GET", key).decode() for key in values} == values
    assert sorted(rest.ask("GET", f"/v1/db/{max(source, target)}/keys").json["keys"]) == sorted(
        values
    )
    assert rest.get("short").body == b"first"


def test_commands_run_in_the_database_of_their_path_whatever_ran_before(rest):
    for database in (16, 1, 0):
        assert rest.ask("POST", f"/v1/db/{database}", ["SET", "k", database]).status == 200
    rest.ask("POST", "/", ["EVAL", "redis.call('SELECT', 1)", 0])
    for base, value in [("/v1/db/16", "16"), ("", "0"), ("/v1/db/1", "1")]:
        assert rest.ask("POST", f"{base}/", ["GET", "k"]).json == {"result": value}
        for path in ("pipeline", "multi-exec"):
            assert rest.ask("POST", f"{base}/{path}", [["GET", "k"]]).json == [{"result": value}]
    assert "0 to 31" in rest.ask("POST", "/v1/db/32", ["PING"]).json["error"]
    assert rest.ask("POST", "/v1/db/1", ["PING"], Authorization="").status == 401


@pytest.mark.parametrize("path", ["kv/k", "keys", "bulk", "watch"])
def test_there_are_32(rest, path):
    for database in ("32", "-1", "x", ""):
        answer = rest.ask("GET", f"/v1/db/{database}/{path}")
        assert answer.status == 400 and "0 to 31" in answer.json["detail"]
