"""The rendering of docs/reference/performance.md and of the README's table."""

import itertools
import shlex
from pathlib import Path

import pytest

from tests.bench import samples
from tests.bench.busy_moves import JOIN
from tests.bench.catalog import BENCHMARKS
from tests.bench.deployed.cells import PLACEMENTS, ROWS, SPREAD
from tests.bench.deployed.results import (
    CRASH,
    DEFAULT_TIMEOUT,
    FAULTS,
    PARTITION,
    PICCOLO,
    SHORT_TIMEOUT,
    fault_row,
)
from tests.bench.report import headline, pages
from tests.bench.report.cli import TEMPLATE
from tests.bench.report.results import Result, SavedResults, Setup
from tests.bench.report.sections import CPU, SECTIONS
from tests.bench.report.tables import RenderError, Table
from tests.bench.samples import Sample
from tests.harness.project import ROOT


def rounds(workload: str, server: str, *micros: float) -> list[Sample]:
    return [Sample(workload=workload, server=server, figures={"cpu_us": one}) for one in micros]


def result(piccolo_us: float = 1, began: str = "2026-01-02T03:00", build: str = "a") -> Result:
    setup = Setup(
        cpu="Some CPU",
        cores=2,
        memory_gib=8,
        kernel="Linux 6.1",
        versions={"piccolo": "0.3.0", "Valkey": "9.1.0", "Redis": "8.8.0"},
        piccolo_sha256=build,
        profile="release",
        is_quick=False,
    )
    return Result(
        setup=setup,
        began=began,
        commit="0123abcd",
        seconds=10,
        stolen_seconds=0,
        commands=["tests/bench/run some"],
        samples=rounds("GET", "piccolo", piccolo_us) + rounds("GET", "redis", 4),
    )


def whole_run() -> dict[str, Result]:
    return {name: result() for name in SECTIONS}


def test_a_ratio_is_the_median_of_the_ratios_of_the_rounds() -> None:
    measured = rounds("GET", "piccolo", 1, 2, 9) + rounds("GET", "redis", 4, 1, 3)
    assert Table("workload", CPU).render(measured).endswith("| GET | 2.00 | 3.00 | 2.00 |")


def test_a_missing_figure_leaves_its_cell_empty_and_a_row_without_figures_is_dropped() -> None:
    measured = rounds("batch", "piccolo", 1500) + rounds("other", "no disk", 1)
    assert Table("workload", CPU).render(measured).splitlines()[2:] == [
        "| batch | 1,500.00 |  |  |"
    ]


def test_the_page_names_the_run_and_has_every_section() -> None:
    page = pages.performance(TEMPLATE.read_text(), whole_run())
    for fact in ("2026-01-02", "0123abcd", "Some CPU, 2 cores", "8 GiB", "Linux 6.1", "9.1.0"):
        assert fact in page.replace("\n", " ")
    assert page.count("```\ntests/bench/run some\n```") == len(SECTIONS)


def test_an_update_names_its_build_and_keeps_the_other_sections() -> None:
    template, results = TEMPLATE.read_text(), whole_run()
    for name, section in SECTIONS.items():
        results[name]["commands"] = [shlex.join(run.command(False)) for run in section.runs]
    old, newer = pages.performance(template, results), result(3, "2026-05-06T07:00", "b")
    newer["commands"] = results["rest"]["commands"]
    new = pages.updated_performance(template, old, {"rest": newer})
    [changed] = set(new.split("\n## ")) - set(old.split("\n## "))
    assert all(fact in changed for fact in ("REST", "| GET | 3.00 |", "2026-05-06"))
    assert pages.updated_performance(template, new, {}) == new
    with pytest.raises(RenderError, match=r"have changed: rest$"):
        pages.updated_performance(template, new.replace("run rest --", "run rest -- --other"), {})


def test_every_section_runs_a_listed_benchmark() -> None:
    assert all(run.benchmark in BENCHMARKS for one in SECTIONS.values() for run in one.runs)


def headline_run(*changes: tuple[str, str, dict[str, float]]) -> dict[str, Result]:
    """Every figure of the README is 1, except those of these workloads and servers."""
    workloads = [row.title for row in ROWS.values()]
    workloads += [JOIN, "SET, pipeline 16", "3 nodes, SET, pipeline 1", "216 bytes"]
    servers = ("piccolo", "redis", "Valkey", "cluster port", *PLACEMENTS.values())
    faults = itertools.product((CRASH, PARTITION), (PICCOLO, SHORT_TIMEOUT, DEFAULT_TIMEOUT))
    names = [*itertools.product(workloads, servers), *((fault_row(*it), FAULTS) for it in faults)]
    figures = ("cpu_us", "round_trips", "resident_bytes", "seconds", "max_ms", "per_second")
    usual = {"lost": 0.0, "errors": 0.0, "forwarded_seconds": 3.0} | dict.fromkeys(figures, 1.0)
    changed = {(workload, server) for workload, server, _ in changes}
    measured = result()
    measured["samples"] = [
        Sample(workload=workload, server=server, figures=usual | own)
        for workload, server, own in (*changes, *((*it, {}) for it in names if it not in changed))
    ]
    return dict.fromkeys(headline.SECTIONS, measured)


def verdicts(*changes: tuple[str, str, dict[str, float]]) -> list[str]:
    """The rows that are not even."""
    rows = headline.table(headline_run(*changes)).splitlines()[2:]
    return [row for row in rows if not row.endswith("| even |")]


def test_the_readme_puts_the_largest_lead_first_and_calls_a_small_difference_even() -> None:
    assert verdicts(
        ("SET, pipeline 16", "redis", {"cpu_us": 1.5}),
        ("216 bytes", "redis", {"resident_bytes": 1.05}),
        ("3 nodes, SET, pipeline 1", "cluster port", {"cpu_us": 1.05}),
        (ROWS["set"].title, SPREAD, {"round_trips": 2.8}),
        (JOIN, "redis", {"max_ms": 4}),
    ) == [
        "| longest request while a node joins, at 0 requests/s"
        " | 1 ms, 0 errors | 4 ms, 0 errors | Piccolo |",
        "| CPU time of a SET, one node, pipelines of 16 | 1.0 us | 1.5 us | Piccolo |",
        "| round trips of a SET | 1.0 to 2.8 | 1.0 | Valkey |",
    ]


def test_valkeys_default_timeout_does_not_decide_who_fails_over_sooner() -> None:
    assert not verdicts((fault_row(CRASH, DEFAULT_TIMEOUT), FAULTS, {"seconds": 20}))


def test_a_loss_in_a_minority_of_the_crashes_counts() -> None:
    row = fault_row(CRASH, SHORT_TIMEOUT)
    [verdict] = verdicts(*((row, FAULTS, {"lost": lost}) for lost in (0, 0, 1)))
    assert verdict.endswith("| 0 | 0.3 | Piccolo |")


def test_a_join_needs_a_larger_difference_than_other_rows() -> None:
    assert not verdicts((JOIN, "redis", {"max_ms": 1.4}))


def test_errors_in_a_join_outweigh_its_longest_request() -> None:
    [verdict] = verdicts((JOIN, "piccolo", {"errors": 2}), (JOIN, "redis", {"max_ms": 9}))
    assert verdict.endswith("| 1 ms, 2 errors | 9 ms, 0 errors | Valkey |")


def test_the_readme_changes_only_between_its_markers() -> None:
    old = (ROOT / "README.md").read_text()
    new = pages.readme(old, headline_run())
    assert headline.table(headline_run()) in new
    assert new.split(pages.BEGIN)[0] == old.split(pages.BEGIN)[0]
    assert new.split(pages.END)[1] == old.split(pages.END)[1]
    assert pages.readme(new, headline_run()) == new


def test_a_readme_without_markers_is_refused() -> None:
    with pytest.raises(RenderError, match="needs the lines"):
        pages.readme("# Piccolo\n", headline_run())


def test_a_readme_that_would_lack_a_figure_is_refused() -> None:
    with pytest.raises(RenderError, match="needs resident_bytes of 216 bytes"):
        headline.table(headline_run() | {"memory": result()})


def test_a_run_that_lacks_a_section_is_refused() -> None:
    results = whole_run()
    del results["rest"]
    with pytest.raises(RenderError, match=r"without results: rest$"):
        pages.performance("", results)


def test_sections_of_different_builds_are_refused() -> None:
    results = whole_run() | {"rest": result(began="2026-01-01T03:00", build="b")}
    with pytest.raises(RenderError, match=r"another build or machine: rest$"):
        pages.performance("", results)


def test_a_resumed_run_keeps_only_the_results_of_its_own_build(tmp_path: Path) -> None:
    SavedResults(tmp_path).save("rest", result(build="new"))
    SavedResults(tmp_path).save("tls", result(build="old"))
    setup = result(build="new")["setup"]
    assert SavedResults(tmp_path).missing(["json", "rest", "tls"], setup) == ["json", "tls"]


def test_recorded_samples_are_read_back_in_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(samples.VARIABLE, str(tmp_path / "samples"))
    samples.record("GET", "piccolo", cpu_us=2)
    samples.record("GET", "piccolo", cpu_us=1)
    assert samples.read(tmp_path / "samples") == rounds("GET", "piccolo", 2, 1)
