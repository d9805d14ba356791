"""The workloads on three nodes. `loadgen/tests` checks their details on redis-server."""

import contextlib
import json
import shlex
from pathlib import Path

import pytest

from tests.harness.nodes import UNPACED, Node, cluster
from tests.harness.project import PICCOLO
from tests.suites.loadgen.program import loadgen, url


@pytest.fixture(scope="module")
def node():
    with cluster(PICCOLO, 3, ["--shards=1", "--pin=off", UNPACED]) as nodes:
        yield nodes[0]


@pytest.mark.parametrize(
    ("scheme", "port"), [("resp", "client"), ("resp+cluster", "cluster-client")]
)
def test_every_workload_runs_through_either_port(node, scheme, port):
    flags = [f"{scheme}://127.0.0.1:{node.ports[port]}", f"--key-prefix={port}:", "-c2", "-P50"]
    for line, operation, count in [
        ("load -r 50 --db 2 --command 'XADD __key__ * f __data__'", "xadd", 50),
        ("run -r 50 --db 2 -n 60 --command 'XREAD STREAMS __key__ 0'", "xread", 60),
        ("load -r 50 --workload c", "insert", 50),
        ("run -r 50 --workload c -n 60", "read", 60),
        ("load -r 50 --workload json -d 65..3000", "set-root", 50),
        ("run -r 50 --workload json -d 65 -n 60 --json-ratio get-field=1", "get-field", 60),
        ("run -r 4 --workload queue --rate 1k -n 50", "end-to-end", 50),
        ("run --workload pubsub --consumers 6 --rate 1k -n 50", "end-to-end", 300),
    ]:
        done = loadgen(*shlex.split(line), *flags, "--format=json")
        assert done.returncode == 0, f"{line}: {done.stderr}"
        report = json.loads(done.stdout)
        row = report["by_operation"][-1]
        assert (row["operation"], row["count"], report["misses"]) == (operation, count, 0)


@pytest.mark.parametrize("scheme", ["resp", "capnp"])
def test_a_lookup_fills_its_key_and_counts_toward_the_hit_ratio(
    node: Node, scheme: str, tmp_path: Path
) -> None:
    series, report = tmp_path / "series.json", tmp_path / "report.html"
    load = ["--workload=cache", "--keys=10", "--dist=seq", "-n40", "-c1", f"--key-prefix={scheme}"]
    output = ["--live", "--interval=1h", f"--series={series}", f"--report={report}"]
    done = loadgen("run", url(node).replace("resp", scheme), *load, *output)
    assert "10 misses" in done.stdout and "75.0 % hits" in done.stderr
    assert [row["hit_percent"] for row in json.loads(series.read_text())] == [75]
    assert "Hit ratio over time" in report.read_text()


def test_json_writes_documents_of_the_chosen_size_and_edits_every_item(node: Node) -> None:
    flags = [url(node), "--workload=json", "--keys=1", "--value-size=300", "-c2", "--format=json"]
    with contextlib.closing(node.connect()) as client:
        assert loadgen("load", *flags).returncode == 0
        before = client.call("JSON.GET", "doc:000000000000")
        assert loadgen("run", *flags, "-n50", "--json-ratio=set-field=1").returncode == 0
        after = client.call("JSON.GET", "doc:000000000000")
    assert len(before) == 300
    for old, new in zip(json.loads(before), json.loads(after), strict=True):
        assert [name for name in old if old[name] != new[name]] == ["score"]
    report = json.loads(loadgen("run", *flags, "-n100").stdout)
    assert (len(report["by_operation"]), report["operations"], report["misses"]) == (4, 100, 0)


def test_json_reports_documents_that_are_absent_or_too_short(node: Node) -> None:
    flags = [url(node), "--workload=json", "--key-prefix=short:", "-c2", "--format=json"]
    assert loadgen("load", *flags, "-r2").returncode == 0
    for more in (["-r3"], ["-r2", "-d2000"]):
        done = loadgen("run", *flags, *more)
        assert done.returncode == 1 and "first run `loadgen load`" in done.stderr
    with contextlib.closing(node.connect()) as client:
        client.call("JSON.SET", "short:000000000000", "$", "[]")
    for operation, misses, errors in (("get-field", 5, 0), ("set-field", 0, 5)):
        done = loadgen("run", *flags, "-r2", "-n10", "--dist=seq", f"--json-ratio={operation}=1")
        report = json.loads(done.stdout)
        assert (report["misses"], report["errors"]["total"]) == (misses, errors)
