"""The examples of the manual. `docs/internals/testing.md` names those that other tests run."""

import os
import re
from pathlib import Path

from tests.harness.project import ROOT
from tests.harness.waiting import PATIENCE
from tests.suites.guide.reader import examples

IN_PYTHON = """
import redis, django.conf, django.core.cache
from redis.backoff import ConstantBackoff
from redis.cluster import ClusterNode
from redis.exceptions import ConnectionError, TimeoutError
from redis.retry import Retry
{}
{}
django.conf.settings.configure(CACHES=CACHES)
print(django.core.cache.cache.get_or_set("cached", 7))
"""
IN_JAVASCRIPT = """
import Redis from "ioredis";
import {{ createClient, createCluster }} from "redis";
{}
{}
process.exit(0);
"""
CLUSTER_DATA = """\
EVAL "for n = 1, 300 do redis.call('SET', 'key:' .. n, n) end" 0
SET "timed key" v EXAT 9000000000
HSET hash f v
RPUSH list a b
SADD set a
ZADD sorted 1.5 a
XADD stream 1-1 f v
XGROUP CREATE stream group 0
FUNCTION LOAD "#!lua name=l\\nredis.register_function('one', function() return 1 end)"
"""
CLUSTER_READS = (
    "GET key:300",
    "GET 'timed key'",
    "EXPIRETIME 'timed key'",
    "HGETALL hash",
    "LRANGE list 0 -1",
    "SMEMBERS set",
    "ZRANGE sorted 0 -1 WITHSCORES",
    "XREADGROUP GROUP group c STREAMS stream '>'",
)


def test_each_client_connects_and_counts(reader):
    reader.starts_three()
    python = IN_PYTHON.format(*examples("applications/clients.md", ["python"]))
    python = re.sub(r"(?m)^redis\.Redis.*", r'\g<0>.incr("n")', python)
    assert reader.types(python, "python") == "7"
    script = IN_JAVASCRIPT.format(*examples("applications/clients.md", ["javascript"]))
    reader.types(re.sub(r"(?m)^((new|await) .*);", r'await (\1).incr("n");', script), "js")
    (tools,) = examples("applications/clients.md")
    single, routed, info, _, *benchmarks = tools.splitlines()
    assert reader.types(f"{single} INCR n; {routed} INCR n").split() == ["7", "8"]
    assert "in 3 masters" in reader.types(info)
    for benchmark in benchmarks:
        assert "GET: " in reader.types(f"{benchmark} -q -n 1000")


def test_a_key_that_was_made_is_shown(reader):
    make, show = examples("reference/configuration.md")
    reader.types(make)
    reader.starts("piccolo serve --create --cluster-key cluster.key")
    assert re.fullmatch(r'"cluster_keys":\["\w+"\]', reader.types(show))


def test_the_application_user_may_write_its_keys_and_not_flush(reader):
    (block,) = examples("operations/users.md", ["sh"])
    reader.starts("piccolo serve --create")
    assert reader.types(block).split()[:5] == ["OK", "OK", "OK", "OK", "NOPERM"]


def test_a_backup_is_restored_into_a_larger_cluster(reader):
    (backup,) = examples("operations/backups.md#backing-up")
    restore, _, _ = examples("operations/backups.md#restoring")
    node = reader.starts("piccolo serve --create")
    reader.types("redis-cli -e -p 7379 SET k v")
    reader.types(backup)
    node.terminate()
    node.wait()
    reader.starts_three()
    assert re.match(r"verified 1 key .*\nrestored 1 key ", reader.types(restore))
    assert reader.types("redis-cli -p 7379 GET k") == "v"


def test_a_copy_of_a_data_directory_has_the_keys(reader):
    (serve,) = examples("operations/persistence.md")
    *_, backup = examples("operations/backups.md")
    node = reader.starts(serve)
    written = reader.types("redis-cli -e -p 7379 SET k v >/dev/null; date +%s")
    reader.awaits(f"test $(redis-cli -p 7379 LASTSAVE) -gt {written}")
    reader.types(backup)
    node.terminate()
    node.wait()
    reader.types("rm -r piccolo; mv monday piccolo")
    reader.starts(serve)
    assert reader.types("redis-cli -p 7379 GET k") == "v"


def test_prometheus_finds_three_nodes_and_rest(reader):
    (block,) = examples("reference/metrics.md")
    look, scrape = block.splitlines()
    (reader.folder / "deploy").symlink_to(ROOT / "deploy")
    reader.starts_three()
    assert "piccolo_keys" in reader.types(look)
    targets = "curl 127.0.0.1:9090/api/v1/targets | jq '.data.activeTargets | length' | grep -x 4"
    reader.starts(f"{scrape} --storage.tsdb.path=series", ready=targets)


def test_redis_starts_on_an_export(reader):
    export, serve = examples("operations/moving-out.md#exporting-an-rdb-file")[0].splitlines()
    reader.starts("piccolo serve --create --requirepass PASSWORD")
    reader.types("redis-cli -p 7379 -a PASSWORD -n 31 SET k v")
    assert "exported 1 key " in reader.types(export)
    reader.starts(serve, ready="redis-cli -e DBSIZE")
    assert reader.types("redis-cli -n 31 GET k") == "v"


def test_redis_takes_over_from_a_running_cluster(reader):
    follow, read_only = examples("operations/moving-out.md#moving-while-the-application-runs")[:2]
    reader.starts("redis-server", ready="redis-cli PING")
    reader.starts("piccolo serve --create")
    mover = reader.starts(f"{follow} >log 2>&1", ready="grep '^in sync' log")
    reader.types("redis-cli -e -p 7379 SET k v")
    reader.types(read_only)
    assert mover.wait(PATIENCE) == 0, reader.types("cat log")
    assert reader.types("redis-cli GET k") == "v"


def test_redis_starts_on_the_users_of_the_source(reader):
    write = examples("operations/moving-out.md#moving-while-the-application-runs")[2]
    reader.starts("piccolo serve --create")
    rules = "on >p %R~* +@read +piccolo.backup -piccolo.getmeta +info".replace(" ", "' '")
    reader.types(f"redis-cli -e -p 7379 ACL SETUSER mover '{rules}' '(+piccolo.backup ~a +set)'")
    reader.types(write)
    reader.starts("redis-server --aclfile users.acl", ready="redis-cli PING")
    assert reader.types("redis-cli --user mover --pass p SET a 1") == "OK"


def test_a_valkey_cluster_is_loaded_from_an_export(reader, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(os.environ["PICCOLO_VALKEY"]).parent), prepend=os.pathsep)
    (block,) = examples("operations/moving-out.md#loading-a-redis-cluster")
    export, serve, move, copy_libraries, count = block.splitlines()
    ports = (7001, 7002, 7003)
    for port in ports:
        flags = f"--port {port} --cluster-enabled yes --cluster-config-file {port}.conf --save ''"
        reader.starts(f"valkey-server {flags}", ready=f"valkey-cli -p {port} PING")
    addresses = " ".join(f"127.0.0.1:{port}" for port in ports)
    reader.types(f"valkey-cli --cluster create {addresses} --cluster-yes")
    for port in ports:
        reader.awaits(f"valkey-cli -p {port} CLUSTER INFO | grep cluster_state:ok")
    reader.starts("piccolo serve --create")
    reader.types(f"valkey-cli -e -p 7379 <<'END'\n{CLUSTER_DATA}\nEND")

    refusal = "piccolo import redis://127.0.0.1:7379 --to 127.0.0.1:7001 2>&1 || test $? = 2"
    assert "unsupported as a target" in reader.types(refusal)
    reader.types(export)
    reader.starts(serve, ready="valkey-cli -e -p 7000 DBSIZE")
    reader.types(move)
    for port in ports:
        assert reader.types(copy_libraries.replace("7001", str(port))) == "OK"
    assert reader.types(count) == "0"
    counts = [int(reader.types(f"valkey-cli -p {port} DBSIZE")) for port in ports]
    assert all(counts) and sum(counts) == 306
    for read in CLUSTER_READS:
        expected = reader.types(f"valkey-cli -e -p 7379 {read}")
        assert reader.types(f"valkey-cli -e -c -p 7001 {read}") == expected
    assert [reader.types(f"valkey-cli -p {port} FCALL one 0") for port in ports] == ["1"] * 3


def test_keys_go_back_to_redis(reader):
    (line,) = examples("operations/moving-out.md#copying-into-a-running-server")
    reader.starts("redis-server", ready="redis-cli PING")
    reader.starts("piccolo serve --create --requirepass PASSWORD")
    reader.types("redis-cli -p 7379 -a PASSWORD -n 3 SET k v")
    reader.types(line)
    assert reader.types("redis-cli -n 3 GET k") == "v"


def test_keys_come_from_redis_in_each_way(reader):
    (block,) = examples("operations/migration.md#importing")
    reader.starts("redis-server", ready="redis-cli SET k v")
    reader.types("redis-cli SAVE; gzip --keep dump.rdb")
    for number, line in enumerate(block.splitlines()):
        password = "--requirepass PASSWORD" if "PASSWORD" in line else ""
        node = reader.starts(f"piccolo serve --create --data-dir {number} {password}")
        reader.types(line)
        assert reader.types("redis-cli -p 7379 -a PASSWORD GET k") == "v"
        node.terminate()
        node.wait()


def test_a_token_opens_the_admin_door(reader):
    (block,) = examples("operations/monitoring.md#remote-access")
    make, serve, _, status, health = block.splitlines()
    reader.types(make)
    reader.starts(serve.replace("...", "--create"), ready=f"{status} --check")
    assert reader.types(status).startswith("OK")
    reader.types(f"{health} --fail")


def test_the_last_node_goes_on_after_recover(reader):
    recover = examples("operations/operating.md")[-1]
    ports = "--client {0}0 --cluster-client {0}1 --peer {0}2 --admin {0}3".format("127.0.0.1:701")
    lost = reader.starts("piccolo serve --create")
    ready = "curl -f 127.0.0.1:7013/readyz"
    reader.starts(f"piccolo serve --name last --join 127.0.0.1:7380 {ports}", ready)
    lost.kill()
    reader.awaits("piccolo members --admin 127.0.0.1:7013 | grep dead")
    reader.awaits(f"{recover} --yes")
    reader.awaits("redis-cli -e -p 7010 DBSIZE")


def test_a_document_is_edited_and_queried_as_its_page_shows(reader):
    (block,) = examples("applications/json.md")
    reader.starts("piccolo serve --create")
    replies = reader.types(f"redis-cli -p 7379 <<'END'\n{block}\nEND")
    assert replies.split() == ["OK", "2", "[3]", "OK", '["tea"]', "true"]


def test_collections_and_streams_answer_as_their_pages_show(reader):
    def replies(page, number=0):
        commands = re.split(r"\n|  +", examples(page)[number])
        return [reader.types(f"echo '{one}' | redis-cli -p 7379").split() for one in commands]

    reader.starts("piccolo serve --create")
    board = ["ada", "120", "alan", "95"]
    assert replies("applications/data-types.md") == [
        ["2"],
        ["2"],
        ["2"],
        ["job1"],
        ["2"],
        [],
        ["2"],
        board,
    ]
    created, [added], read, *rest = replies("applications/data-types.md#streams")
    assert (created, read) == (["OK"], ["jobs", added, "mail", "ada@example.org"])
    # The id in the page differs from the real one, and nothing has been pending for a minute.
    assert rest == [["0"], ["0-0"]]
    [second], configured = replies("applications/data-types.md#streams", 1)
    assert re.fullmatch(r"\d+-\d+", second) and configured == ["OK"]
    stored, extended, [seconds], persisted = replies("applications/data-types.md", 1)
    assert (stored, extended, persisted) == (["1"], ["1"], ["1"]) and 900 < int(seconds) <= 3600
    assert replies("applications/data-types.md#hyperloglog-and-geo-indexes") == [
        ["1"],
        ["2"],
        ["1"],
        ["OK"],
    ]
    located, found, inside = replies("applications/data-types.md#hyperloglog-and-geo-indexes", 1)
    assert (located, found[::2], inside) == (["2"], ["berlin", "potsdam"], ["1"])
    assert replies("applications/data-types.md#bloom-filters") == [["OK"], ["1", "1"], ["1", "0"]]
