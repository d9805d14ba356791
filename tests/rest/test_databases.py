"""Keys in other databases than the first."""

import pytest

from gateway import MIB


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
    assert [rest.ask("DELETE", path).status for _ in range(2)] == [204, 404]
    assert rest.get("k").body == b"first"
    assert rest.ask("POST", "/", ["GET", "k"]).json == {"result": "first"}


def test_there_are_32(rest):
    for database in ("32", "-1", "x", ""):
        answer = rest.ask("GET", f"/v1/db/{database}/kv/k")
        assert answer.status == 400 and "0 to 31" in answer.json["detail"]
