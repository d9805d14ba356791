"""Upstash's clients as they are published. Their packages carry READMEs, but no tests."""

import asyncio
import importlib.metadata
import inspect
import re

import pytest
from upstash_redis import Redis
from upstash_redis.errors import UpstashError

from tests.harness.examples import blocks, run
from tests.harness.project import NODE_MODULES, ROOT
from tests.suites.rest.gateway import MIB, Gateway, cluster


@pytest.fixture
def redis(rest, monkeypatch):
    monkeypatch.setenv("UPSTASH_REDIS_REST_URL", rest.url)
    monkeypatch.setenv("UPSTASH_REDIS_REST_TOKEN", rest.token)
    return Redis.from_env()


def test_the_readme_on_pypi(redis, capsys):
    readme = importlib.metadata.metadata("upstash-redis").get_payload()
    for example in (text for language, text in blocks(readme) if language == "python"):
        names = {"redis": redis}
        exec(example, names)
        for function in filter(inspect.iscoroutinefunction, names.values()):
            asyncio.run(function())
    first, second = redis.xrange("mystream")
    assert first[1] == ["field1", "value1", "field2", "value2"]
    assert second[1] == ["user", "alice", "action", "login"]
    assert redis.xreadgroup("mygroup", "consumer1", {"mystream": ">"}) == [["mystream", [second]]]
    told = [f"Added entry: {first[0]}", f"Messages: {[['mystream', [first]]]}", "Stream length: 1"]
    assert capsys.readouterr().out.splitlines() == ["b", *told] + ["[True, 2, '2']"] * 3


def test_the_readme_on_npm(redis, tmp_path):
    readme = (NODE_MODULES / "@upstash/redis/README.md").read_text()
    (example,) = (text for _, text in blocks(readme) if "await" in text)
    done = run("js", re.sub(r"<(UPSTASH_\w+)>", r"process.env.\1", example), tmp_path)
    printed = ["value", "[ 'team1' ]", "[ 'magnesium' ]", "joe", "[ 'cat' ]"]
    assert (done.returncode, done.stdout.splitlines()) == (0, printed), done.stderr


def test_the_client_on_npm(redis, tmp_path):
    done = run("js", (ROOT / "tests/suites/rest/upstash.mjs").read_text(), tmp_path)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("encoding", ["base64", None])
def test_values_come_back_to_python(rest, encoding):
    redis = Redis(rest.url, rest.token, rest_encoding=encoding)
    values = ["OK", "", "a\r\n\0\U0001f600", 10**30, 0.1 + 0.2]
    assert redis.mset({f"k{at}": value for at, value in enumerate(values)})
    assert redis.mget(*(f"k{at}" for at in range(6))) == [*map(str, values), None]
    assert (redis.get("k0"), redis.ping()) == ("OK", "PONG")
    assert redis.hset("h", values={"OK": "OK"}) and redis.hgetall("h") == {"OK": "OK"}
    assert redis.zadd("z", {"a": 0.1}) and redis.zscan("z", 0) == (0, [("a", 0.1)])
    with pytest.raises(UpstashError, match="not an integer"):
        redis.incr("k0")
    with pytest.raises(UpstashError, match="Bearer"):
        Redis(rest.url, "wrong").get("k0")


def test_bytes_that_are_no_text_come_in_base64(rest):
    rest.put("k", b"\0\xff")
    assert rest.ask("POST", "/", ["GET", "k"], Upstash_Encoding="base64").json["result"] == "AP8="


def test_a_cut_emoji_fails_no_command_of_its_pipeline(rest):
    cut = ["\ud83d", "a\ud83d\n", "\ude00\ud83d\U0001f600\ud83d\xe9"]
    answers = rest.ask("POST", "/pipeline", [["ECHO", text] for text in cut]).json
    mended = ["\ufffd", "a\ufffd\n", "\ufffd\ufffd\U0001f600\ufffd\xe9"]
    assert answers == [{"result": text} for text in mended]


def test_no_request_leaves_its_state_to_the_next(rest):
    refused = [["multi"], ["HELLO", 3], ["CLIENT", "REPLY", "OFF"], ["CONFIG", "GET", "*"]]
    *errors, last = rest.ask("POST", "/pipeline", [*refused, ["INCR", "n"]]).json
    assert all("not allowed" in one["error"] for one in errors) and last == {"result": 1}
    for bad in (["EXEC"], ["GET"], ["NONSENSE"]):
        assert rest.ask("POST", "/multi-exec", [["INCR", "n"], bad]).status == 400
    rest.put("long", b"v" * (17 * MIB))
    assert "16 MiB" in rest.ask("POST", "/", ["GET", "long"]).json["error"]
    assert rest.ask("POST", "/", ["GET", "n"]).json == {"result": "1"}


def test_commands_that_would_wait_or_subscribe_are_refused(rest: Gateway) -> None:
    lines = ["blpop k 0", "BRPOP k 0", "BLMOVE k k LEFT LEFT 0", "BRPOPLPUSH k k 0"]
    lines += ["BLMPOP 0 1 k LEFT", "BZPOPMIN k 0", "BZPOPMAX k 0", "BZMPOP 0 1 k MIN"]
    lines += ["XREAD COUNT 1 block 0 STREAMS k $", "XREADGROUP GROUP STREAMS c BLOCK 0 STREAMS k >"]
    lines += ["SUBSCRIBE a", "PSUBSCRIBE *", "SSUBSCRIBE a", "CLIENT TRACKING ON"]
    for command in map(str.split, lines):
        assert "not allowed over REST" in rest.ask("POST", "/", command).json["error"], command
        refusal, last = rest.ask("POST", "/pipeline", [command, ["PING"]]).json
        assert "not allowed over REST" in refusal["error"] and last == {"result": "PONG"}


def test_no_administrative_command_reaches_a_node(rest, node):
    names = {name.decode() for name in node.connect().call("ACL", "CAT", "admin")}
    assert {"monitor", "bgsave"} < names
    statistics = ("latency|", "lastsave", "role", "module|list")
    names = {name for name in names if not name.startswith(statistics)} | {"migrate"}
    answers = {name: rest.ask("POST", "/", name.split("|")).body for name in names}
    assert not [name for name, body in answers.items() if b"not allowed over REST" not in body]


def test_a_stream_a_group_and_a_consumer_may_be_named_block(rest: Gateway) -> None:
    lines = ["XGROUP CREATE BLOCK BLOCK $ MKSTREAM", "XREAD STREAMS BLOCK 0"]
    lines += ["XREADGROUP GROUP BLOCK BLOCK STREAMS BLOCK >"]
    results = rest.ask("POST", "/pipeline", [line.split() for line in lines]).json
    assert results == [{"result": "OK"}, {"result": None}, {"result": None}]


def test_a_pipeline_that_is_long_both_ways_gets_through(rest):
    word = "v" * 10_000
    assert rest.ask("POST", "/pipeline", [["ECHO", word]] * 1200).json == [{"result": word}] * 1200


def test_the_password_of_the_nodes_is_said():
    with (
        cluster(1, "--requirepass=a b") as (node,),
        Gateway(node, "--node-password=a b", token="t") as rest,
    ):
        assert Redis(rest.url, "t").incr("n") == 1
