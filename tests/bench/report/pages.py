"""Renders the pages from saved results, without any I/O."""

import string
import textwrap
from collections.abc import Mapping

from tests.bench.report.results import Result
from tests.bench.report.sections import CPU_RATIO, PORT_RATIOS, SECTIONS
from tests.bench.report.tables import Table, markdown, workloads

BEGIN, END = "<!-- begin: tests/bench/run report -->", "<!-- end: tests/bench/run report -->"
LINE_COLUMNS_MAX = 100
# The sections in the README's table, with their headings.
HEADLINE = {
    "one-node": "one node, one replica",
    "three-replicas": "three nodes, three replicas (default)",
}
REPLICATED_CAPTION = "Three nodes, relative to a Valkey Cluster that also keeps three replicas:"


class RenderError(Exception):
    """The results or the README do not allow a correct page."""


class _Template(string.Template):
    idpattern = "[a-z-]+"


def performance(template: str, results: Mapping[str, Result]) -> str:
    """docs/performance.md."""
    _require_one_run(results)
    sections = {name: _section(name, results[name]) for name in SECTIONS}
    return _Template(template).substitute(sections, run=_run(results))


def readme(text: str, results: Mapping[str, Result]) -> str:
    """The README with a new table between its markers."""
    _require_one_run(results)
    before, _, rest = text.partition(BEGIN)
    _, has_end, after = rest.partition(END)
    if not has_end:
        raise RenderError(f"the README needs the lines {BEGIN} and {END}")
    first = results["one-node"]
    setup = first["setup"]
    caption = (
        "Server CPU time per operation, relative to one unreplicated Valkey"
        f" {setup['versions']['Valkey']} (lower is better), on {setup['cores']} cores of"
        f" {setup['cpu']}. Each figure is the median of the ratios of interleaved rounds."
    )
    rows = [
        [workload, *(CPU_RATIO.cell(results[name]["samples"], workload) for name in HEADLINE)]
        for workload in workloads(first["samples"])
    ]
    table = markdown(["workload", *HEADLINE.values()], rows)
    caption = textwrap.fill(caption, LINE_COLUMNS_MAX)
    replicated = Table("workload", PORT_RATIOS).render(results["replicated"]["samples"])
    parts = [BEGIN, caption, table, REPLICATED_CAPTION, replicated, END]
    return before + "\n\n".join(parts) + after


def _require_one_run(results: Mapping[str, Result]) -> None:
    if missing := [name for name in SECTIONS if name not in results]:
        raise RenderError(f"sections without results: {' '.join(missing)}")
    latest = max(results.values(), key=lambda result: result["began"])
    if stale := [name for name, result in results.items() if result["setup"] != latest["setup"]]:
        raise RenderError(f"sections from another build or machine: {' '.join(stale)}")


def _run(results: Mapping[str, Result]) -> str:
    first = min(results.values(), key=lambda result: result["began"])
    setup = first["setup"]
    seconds = sum(result["seconds"] for result in results.values())
    stolen = sum(result["stolen_seconds"] for result in results.values())
    rows = {
        "date": first["began"][:10],
        "commit": first["commit"],
        "CPU": f"{setup['cpu']}, {setup['cores']} cores",
        "memory": f"{setup['memory_gib']} GiB",
        "kernel": setup["kernel"],
        "versions": ", ".join(f"{name} {number}" for name, number in setup["versions"].items()),
        "duration": f"{seconds:.0f} s, with {stolen:.1f} s of CPU steal",
    }
    if setup["is_quick"]:
        rows["sizes"] = "**`--quick`: the figures mean nothing**"
    return "\n".join(["| | |", "|---|---|", *(f"| {name} | {rows[name]} |" for name in rows)])


def _section(name: str, result: Result) -> str:
    commands = "\n".join(["```", *result["commands"], "```"])
    tables = (table.render(result["samples"]) for table in SECTIONS[name].tables)
    return "\n\n".join([commands, *tables])
