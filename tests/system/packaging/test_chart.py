"""What the Helm chart renders and rejects. tests/system/containers installs it."""

import base64
import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.harness.project import PICCOLO, ROOT, RUST_VERSION, TARGET, VERSION

HELM = TARGET / "tools/helm/bin/helm"
CHART = ROOT / "deploy/helm/piccolo"
BACKUP = "backup.location=s3://bucket/db/,backup.existingSecret=s3"
MONITORING = "monitoring.serviceMonitor=true,monitoring.rules=true,monitoring.dashboards=true"
SECURED = "tls.enabled=true,users.shop=~shop:* +@all -@dangerous,networkPolicy.enabled=true"
EVERYTHING = f"{BACKUP},{MONITORING},{SECURED},zones.enabled=true"


def helm(command: str, values: str) -> subprocess.CompletedProcess[str]:
    words = [HELM, *command.split(), CHART, "--set=image=piccolo:1", f"--set={values}"]
    return subprocess.run(words, capture_output=True, text=True, env={"KUBECONFIG": "/dev/null"})


def render(values: str = "") -> dict[str, Any]:
    """The objects by KIND/NAME."""
    result = helm("template db --namespace shop", values)
    assert result.returncode == 0, result.stderr
    objects = yaml.safe_load_all(result.stdout)
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}


def pod(workload: Any) -> Any:
    return workload["spec"]["template"]["spec"]


@pytest.mark.parametrize("values", ["", EVERYTHING, f"{BACKUP},backup.follow=true"])
def test_lint_finds_nothing(values: str) -> None:
    result = helm("lint --strict --kube-version 1.30.0", values)
    assert result.returncode == 0, result.stdout


def test_the_container_files_have_the_versions_of_the_project() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION
    assert f"FROM rust:{RUST_VERSION}-" in (ROOT / "deploy/container/Containerfile").read_text()
    assert f"image: piccolo:{VERSION}\n" in (ROOT / "deploy/kubernetes/piccolo.yaml").read_text()


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("image=", "image is required"),
        ("replicaCount=5", "'replicaCount' not allowed"),
        ("replicas=-1", "/replicas"),
        ("fullnameOverride=1.db", "DNS label"),
        ("persistence.size=10GB", "/persistence/size"),
        ("resources.limits.memory=512m", "/resources/limits/memory"),
        ("settings.maxmemory=1g", "'maxmemory' not allowed"),
        ("settings.max-memory=512", "/settings/max-memory"),
        ("settings.evict=lru", "/settings/evict"),
        ("settings.sync=always,persistence.enabled=false", "needs persistence"),
        ("tls.existingSecret=own", "needs tls.enabled"),
        ("users.shop=shop:*", "/users/shop"),
        ("users.default=off", "reserved"),
        ("users.shop=+get,existingUsersSecret=own", "either"),
        ("backup.follow=true", "needs backup.location"),
        ("backup.location=s3://bucket/db/", "needs backup.existingSecret"),
        (f"{BACKUP},backup.location=s3://bucket/db", "last slash"),
        (f"{BACKUP},backup.schedule=0 24 * * *", "/backup/schedule"),
        (f"{BACKUP},backup.keep=0", "/backup/keep"),
    ],
)
def test_a_wrong_value_is_named(values: str, message: str) -> None:
    result = helm("template db", values)
    assert result.returncode != 0
    assert message in result.stderr


def test_piccolo_accepts_the_choices_and_bounds_of_each_setting(tmp_path: Path) -> None:
    schema = json.loads((CHART / "values.schema.json").read_text())
    command = [PICCOLO, "serve", "--create", "--print-config", f"--data-dir={tmp_path}"]
    usage = subprocess.check_output([PICCOLO, "serve", "--help"], text=True)
    for flag, rule in schema["properties"]["settings"]["properties"].items():
        assert f"--{flag} <" in usage
        bounds = [rule[bound] for bound in ("minimum", "maximum") if bound in rule]
        for value in rule.get("enum", bounds):
            subprocess.check_output([*command, f"--{flag}={value}"], env={})


def test_piccolo_accepts_the_generated_secrets(tmp_path: Path) -> None:
    objects = render(SECURED)
    for name in ("db", "db-tls", "db-users"):
        for key, value in objects[f"Secret/{name}"]["data"].items():
            (tmp_path / key).write_bytes(base64.b64decode(value))
    flags = """serve --create --print-config --cluster-key=cluster.key --admin-token=admin.token
        --aclfile=users.acl --tls-cert=tls.crt --tls-key=tls.key --tls-ca=ca.crt"""
    subprocess.check_output([PICCOLO, *flags.split()], cwd=tmp_path, env={})


def test_with_existing_secrets_nothing_is_random() -> None:
    values = "existingSecret=a,existingUsersSecret=b,tls.enabled=true,tls.existingSecret=c"
    assert render(values) == render(values)


def test_scaling_restarts_no_pod() -> None:
    one, nine = (render(f"{SECURED},replicas={count}")["StatefulSet/db"] for count in (1, 9))
    assert one["spec"] | {"replicas": 9} == nine["spec"]


def test_a_cache_has_no_directory() -> None:
    nodes = render("persistence.enabled=false")["StatefulSet/db"]
    assert "volumeClaimTemplates" not in nodes["spec"]
    assert "/var/lib/piccolo" not in str(pod(nodes))


def test_the_recorder_replaces_the_cronjob() -> None:
    assert "CronJob/db-backup" in render(f"{BACKUP},backup.schedule=*/15 0-6 * * MON-FRI")
    objects = render(f"{BACKUP},backup.follow=true")
    assert "CronJob/db-backup" not in objects
    assert "--follow" in pod(objects["Deployment/db-backup"])["containers"][0]["command"]


def test_a_network_policy_without_clients_admits_only_the_release() -> None:
    policy = render("networkPolicy.enabled=true,networkPolicy.clients=null")["NetworkPolicy/db"]
    for rule in policy["spec"]["ingress"]:
        [peer] = rule["from"]
        assert peer["podSelector"]["matchLabels"]["app.kubernetes.io/instance"] == "db"


def test_the_rules_are_valid_and_select_the_scraped_jobs(tmp_path: Path) -> None:
    objects = render(MONITORING)
    rules = objects["PrometheusRule/db"]["spec"]
    (tmp_path / "rules").write_text(json.dumps(rules))
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules"], check=True)
    for endpoint in objects["ServiceMonitor/db"]["spec"]["endpoints"]:
        program = endpoint["relabelings"][0]["replacement"].removesuffix("/shop/db")
        assert f'up{{job=~"{program}/.+"}}' in str(rules)


def test_the_chart_has_every_dashboard() -> None:
    files = (ROOT / "deploy/grafana/dashboards").iterdir()
    expected = {f"piccolo-{file.name}": file.read_text() for file in files}
    assert render(MONITORING)["ConfigMap/db-dashboards"]["data"] == expected
