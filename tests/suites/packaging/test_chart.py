"""What the Helm chart renders and rejects. tests/suites/containers installs it."""

import base64
import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.harness.project import PICCOLO, ROOT, RUST_VERSION, TARGET, VERSION

HELM = TARGET / "tools/helm/bin/helm"
CHART = ROOT / "deploy/helm/piccolo"
RELEASES = ["0.4.0", "0.5.0", "0.6.0", "0.7.0"]
BACKUP = "backup.location=s3://bucket/db/,backup.existingSecret=s3"
MONITORING = "monitoring.serviceMonitor=true,monitoring.rules=true,monitoring.dashboards=true"
SECURED = "tls.enabled=true,users.shop=~shop:* +@all -@dangerous,networkPolicy.enabled=true"
EVERYTHING = f"{BACKUP},{MONITORING},{SECURED},zones.enabled=true"


def helm(command: str, values: str, chart: Path = CHART) -> subprocess.CompletedProcess[str]:
    words = [HELM, *command.split(), chart, "--set=image=piccolo:1", f"--set={values}"]
    return subprocess.run(words, capture_output=True, text=True, env={"KUBECONFIG": "/dev/null"})


def render(values: str = "", flags: str = "", chart: Path = CHART) -> dict[str, Any]:
    """The objects by KIND/NAME."""
    result = helm(f"template db --namespace shop {flags}", values, chart)
    assert result.returncode == 0, result.stderr
    objects = yaml.safe_load_all(result.stdout)
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}


def pod(workload: Any) -> Any:
    return workload["spec"]["template"]["spec"]


@pytest.mark.parametrize("values", ["", EVERYTHING, f"{BACKUP},backup.follow=true"])
def test_lint_finds_nothing(values: str) -> None:
    result = helm("lint --strict --kube-version 1.30.0", values)
    assert result.returncode == 0, result.stdout


def test_the_compatible_release_becomes_a_variable() -> None:
    release = RELEASES[-1]
    variable = json.dumps({"name": "PICCOLO_COMPATIBLE_WITH", "value": release})
    assert variable in json.dumps(render(f"compatibleWith={release}"))
    assert "COMPATIBLE" not in json.dumps(render())


def test_the_cluster_name_reaches_the_nodes_and_the_gateways() -> None:
    objects = render("clusterName=shop")
    for workload, prefix in (("StatefulSet/db", "PICCOLO"), ("Deployment/db-rest", "CERIALIZER")):
        [container] = pod(objects[workload])["containers"]
        assert {"name": f"{prefix}_CLUSTER_NAME", "value": "shop"} in container["env"]
    assert "CLUSTER_NAME" not in json.dumps(render())


def test_a_cache_can_stay_compatible_with_0_7_0() -> None:
    objects = json.dumps(render("cache=true,compatibleWith=0.7.0"))
    assert "--cache" in objects and "PICCOLO_COMPATIBLE_WITH" in objects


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
        ("cache=true,settings.replicas=3", "remove settings.replicas"),
        ("cache=true,settings.sync=always", "remove settings.sync"),
        ("compatibleWith=0.4.0", "finish the upgrade to 0.7.0"),
        ("cache=true,compatibleWith=0.6.0", "finish the upgrade to 0.7.0"),
        ("compatibleWith=0.8.0", "must be 0.7.0"),
        ("cache=true,localReads=true", "remove localReads"),
        ("localReads=on", "/localReads"),
        ("clusterName=caf\u00e9", "/clusterName"),
        ("localReads=true,settings.acks=leader", "acks=majority"),
        ("localReads=true,settings.replicas=4", "at most 3"),
        ("localReads=true,zones.label=rack", "needs zones.label"),
        ("tls.existingSecret=own", "needs tls.enabled"),
        ("users.shop=shop:*", "/users/shop"),
        ("users.default=off", "reserved"),
        ("users.shop=+get,existingUsersSecret=own", "either"),
        ("rotation.password=now", "/rotation/password"),
        ("rotation.pasword=prepare", "pasword"),
        ("rotation.certificate=prepare", "needs tls.enabled"),
        ("tls.clientCertificates=require", "needs tls.enabled"),
        ("tls.authorities=ca.crt", "/tls/authorities"),
        ("terminationGracePeriodSeconds=0", "/terminationGracePeriodSeconds"),
        ("backup.serviceAccount.annotations.a=b", "create=true"),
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


@pytest.mark.parametrize("step", ["prepare", "finish"])
def test_piccolo_accepts_the_generated_secrets(tmp_path: Path, step: str) -> None:
    files = ("adminToken", "clusterKey", "users", "certificate")
    objects = render(SECURED + "".join(f",rotation.{name}={step}" for name in files))
    for name in ("db", "db-tls", "db-users"):
        for key, value in objects[f"Secret/{name}"]["data"].items():
            (tmp_path / key).write_bytes(base64.b64decode(value))
    flags = """serve --create --print-config --cluster-key=cluster.key --admin-token=admin.token
        --aclfile=users.acl --tls-cert=tls.crt --tls-key=tls.key --tls-ca=ca.crt"""
    subprocess.check_output([PICCOLO, *flags.split()], cwd=tmp_path, env={})


def test_with_existing_secrets_nothing_is_random() -> None:
    values = "existingSecret=a,existingUsersSecret=b,tls.enabled=true,tls.existingSecret=c"
    assert render(values) == render(values)


@pytest.mark.parametrize(
    ("version", "distribution"),
    [("1.31.0", "PreferClose"), ("1.33.9", "PreferClose"), ("1.34.0-gke.1", "PreferSameZone")],
)
def test_local_reads_add_zones_routing_and_the_setting(version: str, distribution: str) -> None:
    secrets, flags = "existingSecret=a,existingUsersSecret=b", f"--kube-version={version}"
    objects = render(f"{secrets},localReads=true", flags)
    for service in ("Service/db", "Service/db-rest"):
        assert objects[service]["spec"].pop("trafficDistribution") == distribution
    [container] = pod(objects["StatefulSet/db"])["containers"]
    container["env"].remove({"name": "PICCOLO_LOCAL_READS", "value": "yes"})
    assert "--zone-label=topology.kubernetes.io/zone" in container["args"]
    [gateway] = pod(objects["Deployment/db-rest"])["containers"]
    gateway["env"].remove({"name": "CERIALIZER_LOCAL_READS", "value": "yes"})
    assert objects == render(f"{secrets},zones.enabled=true", flags)


def test_local_reads_are_refused_where_services_cannot_prefer_a_zone() -> None:
    result = helm("template db --kube-version=1.30.9", "localReads=true")
    assert "needs Kubernetes 1.31" in result.stderr


@pytest.mark.parametrize(
    ("values", "flags"),
    [
        ("", ["--data-dir"]),
        ("cache=true", ["--cache", "--members-dir"]),
        ("cache=true,persistence.enabled=false", ["--cache", "--members-dir"]),
        ("persistence.enabled=false", ["--members-dir"]),
    ],
)
def test_a_cache_keeps_no_keys_on_its_volumes(values: str, flags: list[str]) -> None:
    [container] = pod(render(values)["StatefulSet/db"])["containers"]
    assert re.findall(r"--cache|--\w+-dir", str(container["args"])) == flags


def test_scaling_restarts_no_pod() -> None:
    one, nine = (render(f"{SECURED},replicas={count}")["StatefulSet/db"] for count in (1, 9))
    assert one["spec"] | {"replicas": 9} == nine["spec"]


def test_a_pod_without_persistence_has_a_writable_directory_but_no_claim() -> None:
    nodes = render("persistence.enabled=false")["StatefulSet/db"]
    assert "volumeClaimTemplates" not in nodes["spec"]
    [container] = pod(nodes)["containers"]
    assert {"name": "data", "mountPath": "/var/lib/piccolo"} in container["volumeMounts"]
    assert {"name": "data", "emptyDir": {"medium": "Memory"}} in pod(nodes)["volumes"]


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


def test_the_chart_has_current_copies_and_no_symbolic_links() -> None:
    assert not any(file.is_symlink() for file in CHART.rglob("*"))
    for copy in (CHART / "files").iterdir():
        folder = "prometheus" if copy.suffix == ".yml" else "grafana/dashboards"
        original = ROOT / "deploy" / folder / copy.name
        assert copy.read_bytes() == original.read_bytes(), "run deploy/helm/copy-files"


@pytest.mark.parametrize("release", RELEASES)
def test_released_defaults_give_the_same_objects(release: str, tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` uses them in place of the current defaults."""
    chart = shutil.copytree(CHART, tmp_path / "piccolo")
    shutil.copy(ROOT / f"tests/data/chart-values-{release}.yaml", chart / "values.yaml")
    old, new = render(EVERYTHING, chart=chart), render(EVERYTHING)
    assert old.keys() == new.keys()
    assert all(old[name] == new[name] for name in new if not name.startswith("Secret/"))


@pytest.mark.parametrize(
    ("values", "subjects"),
    [
        (EVERYTHING, []),
        ("settings.max-memory=1.5 GiB,settings.shards=2,resources.requests.cpu=1500m", []),
        ("settings.max-memory=8g", ["settings.max-memory"]),
        ("settings.max-memory=3000000000", ["settings.max-memory"]),
        ("settings.shards=8,resources.limits.cpu=1", ["settings.shards"]),
        ("localReads=true", ["rest.replicas"]),
        ("localReads=true,rest.replicas=3", []),
        ("terminationGracePeriodSeconds=30", ["terminationGracePeriodSeconds"]),
        ("resources=null,podAnnotations=null,podSecurityContext=null,users=null", []),
        ("settings.replicas=2", ["settings.replicas"]),
        ("cache=true", []),
        ("cache=true,replicas=2,resources.limits=null", ["resources.limits.memory", "replicas"]),
    ],
)
def test_a_doubtful_value_gets_a_warning(values: str, subjects: list[str]) -> None:
    result = helm("install db --dry-run=client", values)
    assert result.returncode == 0, result.stderr
    assert re.findall(r"WARNING: (\S+)", result.stdout) == subjects


def test_a_subchart_leaves_the_name_of_the_release_only_with_a_suffix(tmp_path: Path) -> None:
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    shutil.copytree(CHART, tmp_path / "charts/piccolo")
    assert "Service/db" in render("piccolo.image=a", chart=tmp_path)
    notes = helm("install db --dry-run=client --render-subchart-notes", "piccolo.image=a", tmp_path)
    assert "nameSuffix" in notes.stdout
    objects = render("piccolo.image=a,piccolo.nameSuffix=store", chart=tmp_path)
    assert all("/db-store" in name for name in objects)


def test_openshift_assigns_the_group_unless_the_values_choose_one() -> None:
    openshift = "--api-versions security.openshift.io/v1"
    assert "'fsGroup'" not in str(render(BACKUP, openshift))
    assert "'fsGroup': 5" in str(render("podSecurityContext.fsGroup=5", openshift))


def test_backups_with_web_identity_need_no_secret() -> None:
    account = "backup.serviceAccount.create=true,backup.serviceAccount.annotations.role=r"
    region = "backup.env[0].name=AWS_REGION,backup.env[0].value=a"
    objects = render(f"backup.location=s3://bucket/db/,{account},{region}")
    assert objects["ServiceAccount/db-backup"]["metadata"]["annotations"] == {"role": "r"}
    job = objects["CronJob/db-backup"]["spec"]["jobTemplate"]
    for spec in map(pod, (job, objects["Deployment/db-backup"])):
        assert spec["serviceAccountName"] == "db-backup"
        assert {"name": "AWS_REGION", "value": "a"} in spec["containers"][0]["env"]
        assert "envFrom" not in spec["containers"][0]


def test_a_load_balancer_omits_the_admin_port_and_a_mesh_sees_all_ports() -> None:
    objects = render("service.type=LoadBalancer,service.annotations.a=b")
    clients, nodes = objects["Service/db"], objects["Service/db-nodes"]
    assert clients["spec"]["type"] == "LoadBalancer"
    assert clients["metadata"]["annotations"] == {"a": "b"}
    assert {port["port"] for port in clients["spec"]["ports"]} == {7379, 7382}
    assert {port["port"] for port in nodes["spec"]["ports"]} == {7379, 7380, 7381, 7382}


def test_pod_labels_change_no_selector() -> None:
    objects = render(rf"{BACKUP},podLabels.team=a,podLabels.app\.kubernetes\.io/name=other")
    for name in ("StatefulSet/db", "Deployment/db-rest", "Deployment/db-backup"):
        spec = objects[name]["spec"]
        labels = spec["template"]["metadata"]["labels"]
        assert labels.pop("team") == "a"
        assert labels == spec["selector"]["matchLabels"]


def test_the_grace_period_is_a_day_unless_it_is_set() -> None:
    for values, seconds in (("", 86400), ("terminationGracePeriodSeconds=900", 900)):
        assert pod(render(values)["StatefulSet/db"])["terminationGracePeriodSeconds"] == seconds


def test_with_ipv6_nothing_listens_on_ipv4() -> None:
    assert "0.0.0.0" not in str(render("ipv6=true"))


def test_the_secret_of_the_users_is_kept_only_if_it_has_some() -> None:
    for values, is_kept in (("", False), (SECURED, True)):
        annotations = render(values)["Secret/db-users"]["metadata"]["annotations"]
        assert ("helm.sh/resource-policy" in annotations) == is_kept


def test_a_generated_authority_is_trusted_beside_the_given_ones() -> None:
    given = base64.b64decode(render(SECURED)["Secret/db-tls"]["data"]["ca.crt"]).decode()
    objects = render(f"{SECURED},tls.authorities={given}")
    own, trusted = (
        base64.b64decode(objects[f"Secret/db-{name}"]["data"]["ca.crt"]).decode()
        for name in ("tls", "authorities")
    )
    assert own in trusted and given in trusted
