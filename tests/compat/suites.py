"""Runs the pytest suite of a third-party package against a server of this run."""

import os
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from xml.etree import ElementTree

from tests.harness.packages import require_programs
from tests.harness.waiting import PATIENCE

# The folder of elsewhere.py.
PLUGINS = Path(__file__).resolve().parent / "clients/applications"
# Guards against a hang. One test of Dramatiq runs 32,000 scripts, one after the other.
TEST_SECONDS_MAX = 5 * PATIENCE

# Maps each test to its failure text, or to None if it passed.
Outcomes = dict[str, str | None]


def outcomes(
    python: Path,
    tree: Path,
    arguments: Sequence[str],
    port: int,
    variables: Mapping[str, str] | None = None,
) -> Outcomes:
    """Runs a suite in `tree`, where its output stays in PORT.log."""
    report = tree / f"{port}.xml"
    report.unlink(missing_ok=True)
    # RQ's suite expects a killed orphan to be gone at once, and a host's init may reap it late.
    require_programs("tini")
    command = ["tini", "-s", "--"]
    command += [str(python), "-m", "pytest", "-pelsewhere", "-oaddopts=", "-ofilterwarnings="]
    command += [f"--timeout={TEST_SECONDS_MAX}", "--tb=short", f"--junitxml={report}", *arguments]
    environment = {**os.environ, "PYTHONPATH": str(PLUGINS), "APPLICATIONS_PORT": str(port)}
    environment |= variables or {}
    with open(report.with_suffix(".log"), "w") as log:
        subprocess.run(command, cwd=tree, env=environment, stdout=log, stderr=log)
    cases = ElementTree.parse(report).iter("testcase")
    return {
        f"{case.get('classname')}.{case.get('name')}": "".join(case.itertext())
        if len(case)
        else None
        for case in cases
    }


def passed(results: Outcomes) -> list[str]:
    return [test for test, failure in results.items() if failure is None]


def wrong_of(tests: Iterable[str], ours: Outcomes) -> list[str]:
    """Returns the tests that failed, and prints the end of each failure text."""
    failures = {test: ours.get(test, "did not run") for test in tests}
    wrong = {test: failure for test, failure in failures.items() if failure is not None}
    for test, failure in wrong.items():
        print(f"{test}: {failure[-600:]}", file=sys.stderr)
    return list(wrong)
