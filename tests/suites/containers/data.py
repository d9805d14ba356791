"""Keys and credentials for the clusters under test."""

import secrets
import tempfile
from pathlib import Path
from typing import Any

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from tests.harness.certificates import issue, make_authority
from tests.suites.containers.sandbox import STATE, shell

PASSWORD = "open-sesame"
KEYS = {f"key:{number}": str(number) for number in range(500)}


def credentials(*hosts: str) -> Path:
    """A new directory with every secret file, and a certificate for `hosts` like `DNS:db`."""
    folder = Path(tempfile.mkdtemp(dir=STATE))
    make_authority(folder)
    issue(folder, "tls", hosts)
    (folder / "password").write_text(PASSWORD)
    for name in ("cluster.key", "admin.token", "rest.token"):
        (folder / name).write_text(secrets.token_hex(16))
    shell(f"chown -R 7379 {folder}")
    return folder


def client_options(password: str, authority: Path | None) -> dict[str, Any]:
    tls = {"ssl": True, "ssl_ca_certs": str(authority), "ssl_check_hostname": True}
    # A Service gets a pod shortly after the pod is ready.
    retry = Retry(ConstantBackoff(0.5), 10)
    options = {"password": password, "decode_responses": True, "socket_timeout": 30, "retry": retry}
    return options | (tls if authority else {})


def write_keys(client: redis.Redis) -> None:
    client.mset(KEYS)


def has_keys(client: redis.Redis) -> bool:
    return client.mget(list(KEYS)) == list(KEYS.values())
