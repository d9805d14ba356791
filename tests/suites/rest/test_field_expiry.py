"""The expiry times of hash fields in an export and an import."""

import http.client
import json

import pytest

from tests.suites.rest.test_collections import FAR, MANY, fill, held
from tests.suites.rest.users import add_user, basic

PLAIN = b'{"key":"k","type":"hash","ttl_ms":null,"offset":0,"elements":[["f","v"]]}\n'


def import_fields(rest, *fields):
    """Imports each field on a line of its own."""
    lines = (
        json.dumps({"key": "k", "type": "hash", "offset": offset, "elements": [field]})
        for offset, field in enumerate(fields)
    )
    return rest.ask("POST", "/v1/bulk?existing=replace", "\n".join(lines))


def test_an_export_and_an_import_keep_the_time_of_each_field(rest, node):
    redis, times = node.connect(), ("HPEXPIRETIME", "k", "FIELDS", len(MANY), *MANY)
    fill(redis, "hash", "k", MANY)
    redis.call_all([("HPEXPIREAT", "k", FAR + int(f) // 9, "FIELDS", 1, f) for f in MANY[::3]])
    before, lines = (held(redis, "k"), redis.call(*times)), rest.ask("GET", "/v1/bulk").body
    assert b'["0","0",%d]' % FAR in lines and b'["1","1"]' in lines
    redis.call("DEL", "k")
    assert rest.ask("POST", "/v1/bulk", lines).json == {"imported": 1, "kept": 0}
    assert (held(redis, "k"), redis.call(*times)) == before


def test_a_hash_whose_first_lines_have_expired_keeps_its_other_fields(rest):
    assert import_fields(rest, ["a", "v", 1], ["b", "v", 2], ["f", "v"]).status == 200
    assert rest.ask("GET", "/v1/bulk").body == PLAIN


def test_fields_that_expire_during_an_export_never_become_permanent(rest, node):
    commands = [("HSETEX", "k", "PX", 100 + at, "FIELDS", 1, at, "v") for at in range(800)]
    node.connect().call_all(commands)
    while lines := rest.ask("GET", "/v1/bulk").body.splitlines():
        assert all(len(field) == 3 for line in lines for field in json.loads(line)["elements"])


def test_a_bad_time_leaves_the_key_alone(rest, node):
    rest.put("k", "old")
    for time in (0, -1, FAR // 1000, 1.5, "soon", 2**63):
        problem = import_fields(rest, ["f", "v", time]).json
        assert problem["status"] == 400 and "elements[0]" in problem["detail"], time
    assert rest.get("k").body == b"old"
    assert import_fields(rest, ["f", "v", 2**63 - 1]).status == 200
    assert node.connect().call("HPEXPIRETIME", "k", "FIELDS", 1, "f") == [b"%d" % (2**63 - 1)]


def test_an_export_that_may_not_read_the_times_aborts_only_if_there_are_any(rest, node):
    add_user(node, "ada", "+@all -hpexpiretime ~*")
    import_fields(rest, ["f", "v"])
    assert rest.ask("GET", "/v1/bulk", **basic("ada")).body == PLAIN
    import_fields(rest, ["f", "v", FAR])
    with pytest.raises((http.client.IncompleteRead, http.client.RemoteDisconnected)):
        rest.ask("GET", "/v1/bulk", **basic("ada"))
