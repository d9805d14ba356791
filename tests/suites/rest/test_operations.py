"""`?op=` and batches."""

import gzip
import signal
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.gateway import MIB, Gateway, cluster, op, statuses


def at_once(times, ask):
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(lambda _: ask(), range(times)))


def test_no_increment_is_lost(rest):
    sums = at_once(200, lambda: rest.ask("POST", "/v1/kv/n?op=incr&by=-2").json["value"])
    assert sorted(sums) == list(range(-400, 0, 2))


def test_getdel_gives_each_appended_byte_to_one_taker(rest):
    def add_and_take():
        assert rest.ask("POST", "/v1/kv/k?op=append", "x").status == 200
        return rest.ask("POST", "/v1/kv/k?op=getdel").json.get("value", "")

    assert "".join(at_once(200, add_and_take)) + add_and_take() == "x" * 201


def test_an_operation_that_would_pass_something_over_does_nothing(rest):
    tag = rest.put("n", "1")
    for query, more in [
        ("", {}),
        ("op=incr&ttl=1s", {}),
        ("op=incr&by=1.5", {}),
        ("op=incr", {"body": "5"}),
        ("op=incr", {"If_Match": tag}),
        ("op=append", {"body": "5", "Content_Range": "bytes 3-3/4"}),
        ("op=expire", {}),
        ("op=getdel", {"If_None_Match": "*"}),
    ]:
        assert rest.ask("POST", f"/v1/kv/n?{query}", **more).status == 400, query
    assert rest.get("n").headers["ETag"] == tag


def test_a_lock_is_prolonged_by_its_holder_alone(rest):
    tag = rest.put("lock?ttl=10m", "me")
    longer = rest.ask("POST", "/v1/kv/lock?op=expire&ttl=1h", If_Match=tag)
    assert rest.ask("POST", "/v1/kv/lock?op=persist", If_Match=tag).status == 412
    assert int(rest.get("lock").headers["Piccolo-TTL-Ms"]) > 600_000
    rest.ask("POST", "/v1/kv/lock?op=persist", If_Match=longer.headers["ETag"])
    assert "Piccolo-TTL-Ms" not in rest.get("lock").headers


def test_each_item_has_its_own_status(rest):
    version = rest.put("k", "text").strip('"')
    wanted = [
        (409, op("incr", "k")),
        (412, op("put", "k", value="", if_exists=False)),
        (204, op("put", "k", value=str(2**63 - 1), if_version=version)),
        (409, op("incr", "k")),
        (412, op("getdel", "k", if_version=version)),
        (413, op("append", "k", value="v" * (MIB + 1))),
        (204, op("delete", "k")),
        (404, op("expire", "k", ttl_ms=5)),
        (201, op("put", {"base64": "/w=="}, value="AP8=", encoding="base64")),
    ]
    assert statuses(rest.batch([item for _, item in wanted])) == [status for status, _ in wanted]
    assert rest.get("%ff").body == b"\0\xff"


def test_items_of_one_key_run_in_order(rest):
    long = "v" * 100_000
    steps = [op("put", "k", value=long), op("get", "k"), op("append", "k", value=long)]
    results = rest.batch([*steps, op("getdel", "k"), op("incr", "k")])
    assert [one.get("value") for one in results] == [None, long, None, long * 2, 1]
    results = rest.batch([op("incr", f"n{at % 50}") for at in range(1000)])
    assert [one["value"] for one in results] == [at // 50 + 1 for at in range(1000)]


def test_many_reads_say_what_single_ones_say(rest):
    values = [b"", b"plain", b'"quoted"\n', b"\xff", b"v" * 1025, b"v" * 65_537]
    for at in range(60):
        rest.put(f"k{at}", values[at % (6 if at < 6 else 5)], Content_Type=f"a/{at}")
    keys = [f"k{at}" for at in range(70)]
    singles = [rest.get(key, Accept="application/json") for key in keys]
    wanted = [{"status": single.status, **single.json} for single in singles] * 10
    reads = [op("get", key) for key in keys] * 10
    assert rest.batch(reads) == wanted
    assert rest.batch([*reads, op("incr", "n")])[:-1] == wanted


def test_reads_of_many_clients_share_frames_and_are_not_mixed_up(rest):
    databases = ["/v1", "/v1/db/1", "/v1/db/16"]
    for path in databases:
        puts = [op("put", f"k{at}", value=f"{path} {at}") for at in range(1000)]
        assert set(statuses(rest.ask("POST", f"{path}/batch", {"ops": puts}).json["results"])) == {
            201
        }

    def read(client):
        path, numbers = databases[client % 3], range(client * 7, 1000)
        answer = rest.ask("POST", f"{path}/batch", {"ops": [op("get", f"k{at}") for at in numbers]})
        assert [one["value"] for one in answer.json["results"]] == [
            f"{path} {at}" for at in numbers
        ]

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(read, range(48)))


def test_a_batch_with_a_senseless_item_does_nothing(rest):
    for items, named in [
        ([op("incr", "k", ttl_ms=5)], "ops[1]: this operation takes no ttl_ms"),
        ([op("put", "k", value="!", encoding="base64")], "not base64"),
        ([op("put", "k", value="", ttl=5)], "unknown field `ttl`"),
        ([op("get", "k")] * 1000, "more than 1000"),
    ]:
        answer = rest.ask("POST", "/v1/batch", {"ops": [op("incr", "first"), *items]})
        assert answer.status == 400 and named in answer.json["detail"]
    assert rest.get("first").status == 404


def test_what_does_not_fit_the_answer_is_not_deleted(rest):
    # Six times as long in JSON.
    rest.put("k", b"\0" * MIB)
    assert statuses(rest.batch([op("get", "k")] * 2 + [op("getdel", "k")])) == [200, 200, 406]
    assert rest.get("k").status == 200


def test_batches_wait_where_a_connection_holds_few_requests(node):
    with Gateway(node, "--requests-max=16") as rest:
        results = at_once(16, lambda: rest.batch([op("incr", f"n{at}") for at in range(100)]))
    assert all(statuses(one) == [200] * 100 for one in results)


def test_a_crash_loses_no_item_and_doubles_none():
    items, rounds = [op("incr", f"n{at}") for at in range(100)], []

    def all_are_served():
        rounds.append(rest.batch(items))
        return set(statuses(rounds[-1])) == {200}

    with cluster(3) as members, Gateway(members[0]) as rest:
        assert until(PATIENCE, all_are_served)
        members[0].kill()
        assert until(PATIENCE, all_are_served)
        assert rest.ask("POST", "/", ["GET", "n0"]).json["result"] == str(rounds[-1][0]["value"])
    for results in zip(*rounds, strict=True):
        done, unknown = (statuses(results).count(status) for status in (200, 504))
        assert done <= results[-1]["value"] <= done + unknown


def test_reads_that_wait_at_a_frozen_node_are_asked_elsewhere_once_it_is_dead():
    items = [op("get", f"n{at}") for at in range(100)]
    with cluster(3) as members, Gateway(members[0], "--node-timeout=60") as rest:
        rest.batch([op("incr", item["key"]) for item in items])
        members[1].process.send_signal(signal.SIGSTOP)
        assert [result.get("value") for result in rest.batch(items)] == ["1"] * 100


def test_metrics_are_compressed_on_request(rest, node):
    for port in (rest.port, node.ports["admin"]):
        request = urllib.request.Request(f"http://127.0.0.1:{port}/metrics")
        request.headers = {"Authorization": f"Bearer {rest.token}", "Accept-Encoding": "gzip"}
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
            assert gzip.decompress(answer.read()).startswith(b"# HELP ")
