"""The chart's TLS, users and existing Secrets."""

import pytest
import redis

from tests.suites.containers import image, s3
from tests.suites.containers.data import KEYS, client_options, credentials, has_keys, write_keys
from tests.suites.containers.kubernetes import ZONE, get
from tests.suites.containers.release import CHART, Release, secret
from tests.suites.containers.sandbox import STATE, attempt, shell


def test_all_clients_work_with_a_certificate_that_has_only_dns_names(namespace: str) -> None:
    domain = f"{namespace}.svc.cluster.local"
    folder = credentials(*(f"DNS:{name}.{domain}" for name in ("db", "db-rest", "*.db-nodes")))
    shell(f"kubectl create secret generic own --from-file {folder}")
    tls = {"enabled": True, "existingSecret": "own"}
    release = Release(namespace, existingSecret="own", tls=tls, localReads=True)
    options = client_options(release.password, release.authority)

    write_keys(release.client())
    cluster = redis.RedisCluster(release.host, 7382, **options)
    assert {key: cluster.get(key) for key in KEYS} == KEYS
    hosts = {node.host for node in cluster.get_nodes()}
    assert hosts == {f"db-{number}.db-nodes.{domain}" for number in range(3)}
    sentinel = redis.Sentinel([(release.host, 7379)], sentinel_kwargs=options, **options)
    assert has_keys(sentinel.master_for("mymaster"))
    assert release.rest("key:7") == "7"
    assert [member["zone"] for member in release.members()] == [ZONE] * 3
    assert release.client().config_get("local-reads") == {"local-reads": "yes"}
    assert get("service/db")["spec"]["trafficDistribution"] == "PreferSameZone"
    assert "unprotected" not in shell("kubectl exec db-0 -- piccolo status")


def test_a_running_cache_gets_tls_only_step_by_step(namespace: str) -> None:
    release = Release(namespace, persistence={"enabled": False}, networkPolicy={"enabled": True})
    write_keys(release.client())
    with pytest.raises(AssertionError, match="one step per upgrade"):
        release.upgrade(tls={"enabled": True})
    for mode in ("allow", "prefer", "require"):
        release.upgrade(tls={"enabled": True, "mode": mode})
    release.trust("db-tls")
    assert has_keys(release.client())
    assert release.rest("key:7") == "7"
    assert not get("persistentvolumeclaims")["items"]


def test_the_pods_of_the_release_have_the_required_client_certificate(
    namespace: str, location: str
) -> None:
    tls = {"enabled": True, "clientCertificates": "require"}
    variables = [{"name": name, "value": value} for name, value in s3.VARIABLES.items()]
    backup = {"env": variables, "serviceAccount": {"create": True}}
    release = Release(namespace, replicas=1, tls=tls, backup=backup, service={"type": "NodePort"})
    with pytest.raises(redis.ConnectionError):
        release.client().ping()
    identity = STATE / "client.pem"
    identity.write_text(secret("db-tls", "tls.crt") + secret("db-tls", "tls.key"))
    write_keys(release.client(ssl_certfile=str(identity)))
    assert release.rest("key:7") == "7"
    assert len(release.members()) == 1
    shell(f"kubectl exec deploy/db-backup -- piccolo backup {location}")


def test_users_follow_the_values(namespace: str) -> None:
    release = Release(namespace, replicas=1, rest={"enabled": False}, users={"shop": "~a +get"})
    shop = release.client(username="shop", password=secret("db-users", "shop"))
    with pytest.raises(redis.exceptions.NoPermissionError):
        shop.set("a", 1)
    release.upgrade(users={"shop": "~a +set"})
    assert shop.set("a", 1)
    release.upgrade(users={"shop": None})
    assert release.client().acl_users() == ["default"]


def test_a_missing_secret_fails_before_anything_is_installed(namespace: str) -> None:
    result = attempt(f"helm install db '{CHART}' --set image={image.NAME},existingSecret=typo")
    assert "first create the Secret typo" in result.stderr
    assert not get("all,secrets")["items"]
