"""The files of `--report`, in Chromium. Reports and screenshots stay in target/tmp/cases."""

import json
import os
import re
import statistics
import subprocess
from xml.etree import ElementTree

import pytest

from tests.harness.nodes import cluster, redis_server
from tests.harness.project import NODE_MODULES, PICCOLO, ROOT, TARGET
from tests.harness.waiting import PATIENCE
from tests.suites.loadgen.program import (
    ALL_MODELS,
    MODELS,
    await_commands,
    finish,
    loadgen,
    url,
    verifying,
)

FOLDER = TARGET / "tmp/cases/loadgen-reports"
PAGES = ("run.html", "compare.html", "sweep.html", "failover.html")
PASSWORD = "a-password-of-the-test"
CHARTS = ("Throughput over time", "Latency over time", "Latency by percentile")


def measure(name, *words):
    done = loadgen(*words, "--keys=1k", "--format=json", "--report", FOLDER / name)
    assert done.returncode in (0, 3), done.stderr
    return json.loads(done.stdout)


def benchmark(redis):
    redis.connect().call("CONFIG", "SET", "requirepass", PASSWORD)
    target = f"redis://:{PASSWORD}@127.0.0.1:{redis.port}"
    compare = ["compare", f"--target=redis={target}", "--target", f"<script>={target}"]
    compare += [f"--pid=redis={redis.process.pid}", "--repeat=3", "--interleave", "-n5k"]
    # One request at a time cannot reach the second rate.
    sweep = ["sweep", target, "--rates=20..1m/1m", "--duration=500ms", "--p99-max=1m", "-c1"]
    commands = {
        "run.html": ["run", url(redis), "-a", PASSWORD, "-n12345", "--ratio=set=1"],
        "compare.html": compare,
        "compare.svg": compare,
        "sweep.html": sweep,
    }
    return {name: measure(name, *words) for name, words in commands.items()}


def fail_over(nodes):
    report = FOLDER / "failover.html"
    with verifying(*map(url, nodes), ALL_MODELS, "--keys=128", "-c3", "--report", report) as verify:
        await_commands(nodes[0], 5000)
        nodes[2].kill()
        await_commands(nodes[0], 5000)
        return finish(verify)[1]


@pytest.fixture(scope="module")
def results():
    """The JSON output of the run behind each report."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    for old in FOLDER.iterdir():
        old.unlink()
    with redis_server() as redis, cluster(PICCOLO, 3, ["--shards=1"]) as nodes:
        return {**benchmark(redis), "failover.html": fail_over(nodes)}


@pytest.fixture(scope="module")
def shown(results):
    """What Chromium shows of each page."""
    command = ["node", ROOT / "tests/suites/browser/reports.js", *(FOLDER / name for name in PAGES)]
    environment = {**os.environ, "NODE_PATH": str(NODE_MODULES)}
    output = subprocess.check_output(command, env=environment, timeout=3 * PATIENCE)
    return dict(zip(PAGES, json.loads(output), strict=True))


@pytest.mark.parametrize("name", PAGES)
def test_a_page_has_its_charts_and_loads_nothing(shown, name):
    page = shown[name]
    assert page["requests"] == [(FOLDER / name).as_uri()] and page["messages"] == []
    assert all(page["charts"][chart]["lines"] > 0 for chart in CHARTS)
    assert os.uname().release in page["text"] and "--report" in page["text"]


@pytest.mark.parametrize("name", PAGES)
def test_a_page_fits_a_phone_and_has_a_dark_mode(shown, name):
    page = shown[name]
    assert page["phone"]["overflow"] == 0 and page["phone"]["textHeightMin"] >= 11
    assert page["phone"]["background"] != page["background"]


def test_no_report_has_the_password(results):
    assert not [name for name in results if PASSWORD in (FOLDER / name).read_text()]


def test_a_run_shows_its_operations(shown):
    assert "set\t12,345\t" in shown["run.html"]["text"]


def test_a_comparison_shows_each_target_with_its_name_as_text(shown, results):
    page = shown["compare.html"]
    assert page["scripts"] == 0 and page["text"].startswith("redis vs. <script>")
    assert all(page["charts"][chart]["lines"] == 2 for chart in CHARTS)
    first, second = (
        [run["operations_per_second"] for run in target["runs"]]
        for target in results["compare.html"]["targets"]
    )
    ratio = statistics.median(mine / theirs for mine, theirs in zip(second, first, strict=True))
    assert f"({ratio:.2f}x)" in page["text"]


def test_an_image_has_bars_in_proportion_to_the_figures(results):
    throughput = ElementTree.parse(FOLDER / "compare.svg").find("{*}svg")
    assert "<script>" in throughput.itertext()
    widths = [float(bar.get("width")[:-1]) for bar in throughput.findall(".//{*}rect")]
    rates = [target["figures"][0]["value"] for target in results["compare.svg"]["targets"]]
    most = max(rate["most"] for rate in rates)
    assert widths == pytest.approx([100 * rate["median"] / most for rate in rates], abs=0.01)


def test_a_sweep_marks_the_highest_sustained_rate(shown, results):
    page, sweep = shown["sweep.html"], results["sweep.html"]
    assert sweep["limit"] and sweep["conclusion"] in page["text"]
    # An overloaded machine may sustain no rate at all.
    assert (": 20/s" in page["charts"]["Latency by rate"]["text"]) == (sweep["knee"] == 20)


def test_a_failover_passes_and_shows_its_gap_and_errors(shown, results):
    page = shown["failover.html"]
    assert "Passed" in page["text"], results["failover.html"]
    assert all(model + "\t0" * 6 in page["text"] for model in MODELS)
    for chart in (page["charts"][name] for name in CHARTS[:2]):
        assert chart["gaps"] > 0 and chart["errors"] > 0
        assert re.search(r"\d s gap", chart["text"])


@pytest.mark.parametrize("command", ["run", "compare", "sweep", "verify"])
def test_an_unusable_file_is_refused_before_the_run(redis, tmp_path, command):
    causes = {"missing/report.html": "No such file", ".": "Is a directory"}
    if command != "compare":
        causes["report.svg"] = "only compare"
    for name, cause in causes.items():
        done = loadgen(command, url(redis), "--report", tmp_path / name)
        assert (done.returncode, done.stderr.count("\n")) == (2, 1) and cause in done.stderr
    assert redis.connect().call("DBSIZE") == b"0"


def test_a_run_without_a_result_changes_no_file(redis, tmp_path):
    redis.kill()
    (tmp_path / "old.html").write_text("old")
    for name in ("old.html", "new.html"):
        assert loadgen("run", url(redis), "--report", tmp_path / name).returncode == 1
    assert [file.read_text() for file in tmp_path.iterdir()] == ["old"]


def test_a_file_that_fails_at_the_end_does_not_hide_a_violation(redis, tmp_path, capfd):
    report = tmp_path / "report.html"
    with verifying(url(redis), "--model=counter", "--keys=1", "-c1", "--report", report) as verify:
        await_commands(redis, 100)
        report.mkdir()
        redis.connect().call("FLUSHALL")
        assert finish(verify)[0] == 4
    assert "cannot write" in capfd.readouterr().err
