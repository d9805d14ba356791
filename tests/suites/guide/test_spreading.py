"""The examples of spreading.md. Each machine is an address of this one, and a folder."""

import re
import shutil

from tests.harness.examples import blocks
from tests.harness.project import ROOT
from tests.harness.waiting import PATIENCE, until
from tests.suites.guide.reader import Reader

KEY_COUNT = 3000
REDIS_CONF = """
requirepass sesame
appendonly yes
maxmemory-policy volatile-lru
notify-keyspace-events Ex
bf-error-rate 0.001
user shop on >shop-secret ~* &* +@all -@admin
"""
SHOP = "redis-cli --no-auth-warning --user shop --pass shop-secret"


def start_machine(reader, serve, number):
    machine, address = Reader(reader.folder / f"db{number}", reader.stack), f"10.0.0.{number}"
    machine.folder.mkdir()
    for name in ("piccolo.toml", "password", "cluster.key", "users.acl"):
        shutil.copy(reader.folder / name, machine.folder)
    machine.types(f"ip address add {address}/32 dev lo")
    # By default, a node listens on all addresses of its machine.
    ports = f"--client {address}:7379 --cluster-client {address}:7382"
    line = f"{serve.replace('10.0.0.1', address)} {ports} --admin 127.0.0.{number}:7381 --shards 1"
    machine.starts(line, ready=f"curl http://127.0.0.{number}:7381/readyz")


def test_one_node_becomes_six_with_its_keys_users_and_settings(reader, monkeypatch):
    page = (ROOT / "docs/operations/spreading.md").read_text().replace("old-host", "127.0.0.1")
    page = re.sub(r"\bdb(\d)\b", r"10.0.0.\1", page)
    examples = [text.strip() for language, text in blocks(page) if language == "sh"]
    copy, serve, check, configure, follow, read_only, look = examples
    (reader.folder / "redis.conf").write_text(REDIS_CONF)
    (reader.folder / "password").write_text("sesame\n")
    monkeypatch.setenv("REDISCLI_AUTH", "sesame")
    reader.starts("piccolo redis-server redis.conf", ready="redis-cli -e SET before 1")
    reader.types(f"seq {KEY_COUNT - 2} | sed 's/.*/SET key:& &/' | redis-cli --pipe")

    reader.types(copy)
    for number in range(1, 7):
        start_machine(reader, serve, number)
    reader.awaits(check)
    assert set(reader.types(configure).split()) == {"OK"}
    mover = reader.starts(f"{follow} >log 2>&1", ready="grep '^in sync' log")
    assert reader.types(f"{SHOP} SET after 2") == "OK"
    assert reader.types(read_only) == "OK"
    assert mover.wait(PATIENCE) == 0, reader.types("cat log")

    assert reader.types(f"{SHOP} SET late 3").startswith("READONLY")
    new = "-h 10.0.0.6 -p 7379"
    assert reader.types(f"{SHOP} {new} MGET before after late").split() == ["1", "2"]
    assert reader.types(f"{SHOP} {new} DBSIZE") == str(KEY_COUNT)
    for name in ("maxmemory-policy", "notify-keyspace-events", "bf-error-rate"):
        old_value = reader.types(f"redis-cli CONFIG GET {name}")
        assert reader.types(f"redis-cli {new} CONFIG GET {name}") == old_value

    def held_counts():
        rows = [it.split() for it in reader.types(look).splitlines() if it.startswith("10.0.0.")]
        return [int(row[6]) for row in rows]

    assert until(PATIENCE, lambda: sum(held_counts()) == 3 * KEY_COUNT), held_counts()
    assert max(held_counts()) <= 0.6 * KEY_COUNT
