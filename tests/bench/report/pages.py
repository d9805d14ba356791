"""Renders the pages from saved results, without any I/O."""

import re
import shlex
import string
import textwrap
from collections.abc import Mapping, Sequence

from tests.bench.report import headline
from tests.bench.report.results import Result
from tests.bench.report.sections import SECTIONS
from tests.bench.report.tables import RenderError

BEGIN, END = "<!-- begin: tests/bench/run report -->", "<!-- end: tests/bench/run report -->"
LINE_COLUMNS_MAX = 100
# The starts of the paragraphs that name the build of the page, and of an updated section.
WHOLE_RUN, OWN_RUN = "Unless a section names another build, all figures", "These figures"


class _Template(string.Template):
    idpattern = "[a-z-]+"


def performance(template: str, results: Mapping[str, Result]) -> str:
    """docs/reference/performance.md."""
    _require_one_run(results)
    sections = {name: _section(name, results[name]) for name in SECTIONS}
    return _Template(template).substitute(sections, run=_run(WHOLE_RUN, [*results.values()]))


def updated_performance(template: str, page: str, results: Mapping[str, Result]) -> str:
    """The page with these sections' results, each with its build, and its other figures kept."""
    if not (run := re.search(rf"^{WHOLE_RUN}.*(\n.+)*", page, re.MULTILINE)):
        raise RenderError("the page does not name its build: run all sections")
    sections = {name: text for name in SECTIONS if (text := _section_in(page, name))}
    for name, result in results.items():
        sections[name] = f"{_section(name, result)}\n\n{_run(OWN_RUN, [result])}"
    if changed := [name for name in SECTIONS if name not in sections]:
        raise RenderError(f"sections whose commands have changed: {' '.join(changed)}")
    return _Template(template).substitute(sections, run=run[0])


def readme(text: str, results: Mapping[str, Result]) -> str:
    """The README with a new table between its markers."""
    before, _, rest = text.partition(BEGIN)
    _, has_end, after = rest.partition(END)
    if not has_end:
        raise RenderError(f"the README needs the lines {BEGIN} and {END}")
    parts = [BEGIN, headline.table(results), _filled(headline.method(results)), END]
    return before + "\n\n".join(parts) + after


def _filled(text: str) -> str:
    return textwrap.fill(text, LINE_COLUMNS_MAX, break_on_hyphens=False)


def _require_one_run(results: Mapping[str, Result]) -> None:
    if missing := [name for name in SECTIONS if name not in results]:
        raise RenderError(f"sections without results: {' '.join(missing)}")
    latest = max(results.values(), key=lambda result: result["began"])
    if stale := [name for name, result in results.items() if result["setup"] != latest["setup"]]:
        raise RenderError(f"sections from another build or machine: {' '.join(stale)}")


def _run(subject: str, results: Sequence[Result]) -> str:
    first = min(results, key=lambda result: result["began"])
    setup = first["setup"]
    seconds = sum(result["seconds"] for result in results)
    stolen = sum(result["stolen_seconds"] for result in results)
    versions = ", ".join(f"{name} {number}" for name, number in setup["versions"].items())
    warning = " **With `--quick`, the figures mean nothing.**" if setup["is_quick"] else ""
    return _filled(
        f"{subject} are from a `{setup['profile']}` build of commit {first['commit']}, measured"
        f" on {first['began'][:10]} in {seconds:.0f} s with {stolen:.1f} s of CPU steal"
        f" ({setup['cpu']}, {setup['cores']} cores, {setup['memory_gib']} GiB, {setup['kernel']};"
        f" {versions}).{warning}"
    )


def _section_in(page: str, name: str) -> str | None:
    """A section's commands, with the tables and the build that follow them."""
    commands = (shlex.join(run.command(is_quick=False)) for run in SECTIONS[name].runs)
    block = re.escape("\n".join(["```", *commands, "```"]))
    found = re.search(rf"{block}(\n\n(\||{OWN_RUN} are from).*(\n.+)*)+", page)
    return found[0] if found else None


def _section(name: str, result: Result) -> str:
    commands = "\n".join(["```", *result["commands"], "```"])
    tables = (table.render(result["samples"]) for table in SECTIONS[name].tables)
    return "\n\n".join([commands, *tables])
