"""Runs fixed benchmarks, and rewrites docs/reference/performance.md and the README's table.

Takes about 25 minutes on two cores, which must be otherwise idle. It needs root, Valkey, Redis,
and a build of the module valkey-json:

  micromamba create -p DIR -c conda-forge valkey-server=9.1
  micromamba create -p OTHER -c conda-forge redis-server=8.8
  tests/bench/run report --valkey DIR/bin/valkey-server --redis OTHER/bin/redis-server
    --json-module libjson.so

Each section's results are saved when it finishes, and a failed section does not stop the others.
The pages are written only if all sections have results from the same build and machine. With
--update, only the named sections change, and each states its build. The README's table then changes
only if they include all its sections.
"""

import argparse
import contextlib
import datetime
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.bench import samples
from tests.bench.catalog import BENCHMARKS, BUILDS, build
from tests.bench.report import headline, pages
from tests.bench.report.results import (
    Result,
    SavedResults,
    Setup,
    current_commit,
    current_setup,
    output,
)
from tests.bench.report.sections import SECTIONS
from tests.bench.report.tables import RenderError
from tests.harness.packages import require_programs
from tests.harness.project import JSON_MODULE, REDIS_SERVER, ROOT, TARGET
from tests.harness.usage import stolen_s

TEMPLATE = Path(__file__).with_name("performance.template")
PAGE, README = "docs/reference/performance.md", "README.md"
# Only a guard against a hang.
BENCHMARK_SECONDS_MAX = 600
CLEANUP_SECONDS = 5


def main(words: list[str]) -> None:
    args = _parse(words)
    folder = args.results or TARGET / "bench" / ("quick" if args.quick else "report")
    saved = SavedResults(folder)
    if not args.render:
        _run_sections(args, saved)
    try:
        _write_pages(saved, args.sections if args.update else [])
    except RenderError as error:
        raise SystemExit(f"no page was written; {error}") from None


def _parse(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/bench/run report",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("sections", nargs="*", metavar="SECTION", help=f"run only these: {', '.join(SECTIONS)}")
    add("--valkey", default="valkey-server", metavar="PROGRAM", help="default: on the PATH")
    add("--redis", default="redis-server", metavar="PROGRAM", help="default: on the PATH")
    add("--json-module", type=Path, default=JSON_MODULE, metavar="FILE", help="of valkey-json")
    add("--resume", action="store_true", help="skip sections that have results from this build")
    add("--update", action="store_true", help="keep the page's figures for other sections")
    add("--render", action="store_true", help="run nothing, and use the saved results")
    add("--quick", action="store_true", help="tiny sizes; writes the pages beside the results")
    add("--results", type=Path, metavar="DIR", help="default: target/bench/report or quick")
    args = parser.parse_args(words)
    if unknown := [name for name in args.sections if name not in SECTIONS]:
        parser.error(f"no section is called {unknown[0]}: see --help")
    if args.render and (args.sections or args.resume):
        parser.error("--render takes neither a SECTION nor --resume")
    if args.update and not args.sections:
        parser.error("--update needs a SECTION")
    needs_module = not args.render and "json" in (args.sections or SECTIONS)
    if needs_module and not (args.json_module and args.json_module.is_file()):
        parser.error("--json-module must name valkey-json's libjson.so")
    return args


def _run_sections(args: argparse.Namespace, saved: SavedResults) -> None:
    names = args.sections or [*SECTIONS]
    valkey = _prepare(args.valkey, names)
    setup = current_setup(valkey, args.redis, args.quick)
    servers = {"PICCOLO_REDIS_SERVER": valkey, "PICCOLO_SECOND_REDIS_SERVER": args.redis}
    if args.json_module:
        servers["PICCOLO_JSON_MODULE"] = str(args.json_module.resolve())
    if args.resume:
        names = saved.missing(names, setup)
    elif not args.sections:
        # If this run is interrupted, an earlier run must not fill its gaps.
        saved.discard(names)
    failed = []
    for name in names:
        print(f"\n==== {name}", flush=True)
        if result := _measure(name, setup, servers):
            saved.save(name, result)
        else:
            failed.append(name)
    if failed:
        raise SystemExit(f"no page was written; repeat the failed sections: {' '.join(failed)}")


def _prepare(valkey: str, names: list[str]) -> str:
    """Exits at once if a section would lack a program. Returns the path of Valkey."""
    path = shutil.which(valkey)
    if not path or not output(path, "--version").startswith("Valkey"):
        raise SystemExit(f"{valkey} is missing or is not Valkey: see tests/bench/run report --help")
    runs = (run for name in names for run in SECTIONS[name].runs)
    benchmarks = [BENCHMARKS[run.benchmark] for run in runs]
    needs = {need for benchmark in benchmarks for need in benchmark.needs}
    require_programs(*sorted(needs - {*BUILDS, REDIS_SERVER}))
    build(benchmarks)
    return os.path.abspath(path)


def _measure(name: str, setup: Setup, servers: dict[str, str]) -> Result | None:
    """None if a benchmark has failed."""
    commands = [run.command(setup["is_quick"]) for run in SECTIONS[name].runs]
    now = datetime.datetime.now(datetime.UTC)
    began, stolen = time.monotonic(), stolen_s()
    with tempfile.NamedTemporaryFile() as file:
        variables = {**os.environ, samples.VARIABLE: file.name, **servers}
        if not all(_succeeds(command, variables) for command in commands):
            return None
        return Result(
            setup=setup,
            began=now.isoformat(timespec="seconds"),
            commit=current_commit(),
            seconds=time.monotonic() - began,
            stolen_seconds=stolen_s() - stolen,
            commands=[shlex.join(command) for command in commands],
            samples=samples.read(Path(file.name)),
        )


def _succeeds(command: list[str], variables: dict[str, str]) -> bool:
    """Runs a benchmark in its own process group, so that none of its servers outlives it."""
    process = subprocess.Popen(command, cwd=ROOT, env=variables, process_group=0)
    try:
        return process.wait(BENCHMARK_SECONDS_MAX) == 0
    except subprocess.TimeoutExpired as error:
        print(error, file=sys.stderr)
        return False
    finally:
        # SIGINT first, so that the benchmark deletes its temporary files.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            time.sleep(CLEANUP_SECONDS)
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def _write_pages(saved: SavedResults, updated: list[str]) -> None:
    results, template = saved.load(updated or SECTIONS), TEMPLATE.read_text()
    if updated:
        texts = {PAGE: pages.updated_performance(template, (ROOT / PAGE).read_text(), results)}
    else:
        texts = {PAGE: pages.performance(template, results)}
    if results.keys() >= {*headline.SECTIONS}:
        texts[README] = pages.readme((ROOT / README).read_text(), results)
    is_quick = any(result["setup"]["is_quick"] for result in results.values())
    for name, text in texts.items():
        path = saved.folder / Path(name).name if is_quick else ROOT / name
        path.write_text(text)
        print(f"wrote {path}")
