"""The chart's backups to S3, and restores by the guide's commands."""

import re
from datetime import UTC, datetime
from typing import Any

import pytest
import redis

from tests.suites.containers.data import has_keys, write_keys
from tests.suites.containers.release import Release, secret
from tests.suites.containers.sandbox import attempt, shell, succeeds, wait

OFF = {"enabled": False}


def contents(client: redis.Redis) -> dict[str, Any]:
    readers = {
        "string": client.get,
        "hash": client.hgetall,
        "set": client.smembers,
        "stream": client.xrange,
        "list": lambda key: client.lrange(key, 0, -1),
        "zset": lambda key: client.zrange(key, 0, -1, withscores=True),
    }
    return {
        key: (readers[client.type(key)](key), client.pexpiretime(key)) for key in client.keys("*")
    }


def test_the_cronjob_backup_restores_into_another_size(namespace: str, location: str) -> None:
    backup, users = {"existingSecret": "s3", "location": location}, {"shop": "~key:* +@read"}
    old = Release(namespace, rest=OFF, tls={"enabled": True}, users=users, backup=backup)
    client = old.client()
    write_keys(client)
    for command in ("HSET h a 1", "SADD s a b", "XADD x * a 1", "RPUSH l a b", "ZADD z 1.5 a"):
        client.execute_command(*command.split())
    client.expire("h", 86400)
    expected, shop_password = contents(client), secret("db-users", "shop")
    shell("""
        kubectl create job now --from cronjob/db-backup
        kubectl wait job/now --for=condition=Complete --timeout=2m
        helm uninstall db
    """)

    new = Release(namespace, "new", replicas=4, rest=OFF, backup={"existingSecret": "s3"})
    new.restore(f"{location} --users --settings")
    assert contents(new.client()) == expected
    shop = new.client(username="shop", password=shop_password)
    assert has_keys(shop)
    with pytest.raises(redis.exceptions.NoPermissionError):
        shop.delete("key:1")


def test_two_commands_undo_a_flushall(namespace: str, location: str) -> None:
    backup = {"existingSecret": "s3", "location": location, "follow": True}
    release = Release(namespace, rest=OFF, backup=backup)
    restore = f"kubectl exec deploy/db-backup -- piccolo restore {location}"
    wait("the first backup", lambda: succeeds(f"{restore} --check"))
    client = release.client()
    write_keys(client)
    written = datetime.now(UTC).isoformat(timespec="milliseconds")
    wait("the recorder", lambda: succeeds(f"{restore} --check --until {written}"))
    client.flushall()
    client.set("later", "stays")

    def flushes() -> list[str]:
        return re.findall(r"to undo: (--until \S+)", attempt(f"{restore} --list").stdout)

    wait("the record of the flush", flushes)
    release.restore(f"{location} {flushes()[0]} --keep-existing")
    assert has_keys(client)
    assert client.get("later") == "stays"
