"""Replacing the credentials of a running release."""

from datetime import UTC, datetime

import pytest

from tests.suites.containers import image
from tests.suites.containers.data import credentials, has_keys, write_keys
from tests.suites.containers.kubernetes import get
from tests.suites.containers.release import CHART, Release, secret
from tests.suites.containers.sandbox import shell, succeeds, wait

CREDENTIALS = ("password", "restToken", "adminToken", "clusterKey", "users", "certificate")
OFF = {"enabled": False}


def generated() -> dict[str, str]:
    secrets = get("secret db db-tls db-users")["items"]
    return {key: value for one in secrets for key, value in one["data"].items()}


def test_all_generated_credentials_rotate_without_an_outage(namespace: str, location: str) -> None:
    backup = {"existingSecret": "s3", "location": location, "follow": True}
    release = Release(namespace, tls={"enabled": True}, users={"shop": "~* +@all"}, backup=backup)
    write_keys(release.client())
    before, old_token = generated(), secret("db", "rest.token")
    old_passwords = {"default": release.password, "shop": secret("db-users", "shop")}

    for step in ("prepare", "switch", "finish"):
        with release.verified(is_planned=True), release.serving_rest():
            release.upgrade(rotation=dict.fromkeys(CREDENTIALS, step))
        for user, password in old_passwords.items():
            assert release.accepts(user, password) == (step != "finish")
        # Clients read the Secrets again after each step.
        release.password = secret("db", "password")
        release.trust("db-tls")

    after = generated()
    assert after.keys() == before.keys()
    assert not after.items() & before.items()
    assert has_keys(release.client(username="shop", password=secret("db-users", "shop")))
    with pytest.raises(AssertionError, match="401"):
        release.rest("key:7", old_token)
    now = datetime.now(UTC).isoformat(timespec="milliseconds")
    release.client().set("last", 1)
    check = f"kubectl exec deploy/db-backup -- piccolo restore {location} --check --until {now}"
    wait("the recorder", lambda: succeeds(check))


def test_a_running_release_moves_to_another_authority(namespace: str) -> None:
    release = Release(namespace, tls={"enabled": True})
    write_keys(release.client())
    domain = f"{namespace}.svc.cluster.local"
    folder = credentials(*(f"DNS:{name}.{domain}" for name in ("db", "db-rest", "*.db-nodes")))
    shell(f"kubectl create secret generic own --from-file {folder}")
    with pytest.raises(AssertionError, match=r"first set tls\.authorities"):
        release.upgrade(tls={"existingSecret": "own"})

    both = secret("db-tls", "ca.crt") + secret("own", "ca.crt")
    assert release.authority
    release.authority.write_text(both)
    with release.verified(is_planned=True), release.serving_rest():
        for tls in ({"authorities": both}, {"existingSecret": "own"}, {"authorities": ""}):
            release.upgrade(tls=tls)
    release.trust("own")
    assert has_keys(release.client())


def test_a_kept_certificate_is_replaced_only_if_it_has_another_domain(namespace: str) -> None:
    def install(domain: str) -> str:
        values = f"image={image.NAME},replicas=0,rest.enabled=false,tls.enabled=true"
        shell(f"helm install db '{CHART}' --set {values},clusterDomain={domain}; helm uninstall db")
        return secret("db-tls", "tls.crt")

    assert install("cluster.local.wrong") != install("cluster.local") == install("cluster.local")


def test_a_user_ends_with_a_rollback_or_an_edit_of_the_secret(namespace: str) -> None:
    release = Release(namespace, rest=OFF)
    release.upgrade(users={"shop": "+@all"})
    password = secret("db-users", "shop")
    assert release.accepts("shop", password)
    shell("helm rollback db --wait")
    assert not release.accepts("shop", password)

    create = "kubectl create secret generic own --from-file users.acl=/dev/stdin"
    shell(create, "user a on >secret +@all\nuser b on >secret +@all\n")
    release.upgrade(existingUsersSecret="own")
    assert release.accepts("a", "secret")
    pods = release.pod_ids()
    shell(f"{create} --dry-run=client -o json | kubectl replace -f -", "user b on >secret +@all\n")
    wait("the removal", lambda: not release.accepts("a", "secret"))
    assert release.accepts("b", "secret")
    assert release.pod_ids() == pods
