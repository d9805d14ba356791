"""Runs tests/run in a small repository with stages of its own."""

import os
import re
import shutil
import subprocess

import pytest

from tests.harness.project import ROOT

STAGES = """
readonly PARTS=12
group all
stage test-programs always build ""; stage_test_programs() { :; }
stage programs always build ""; stage_programs() { :; }
stage even 0 nodes ""; stage_even() { :; }
stage odd 11 cargo ""; stage_odd() { :; }
stage fails full cpu ""; stage_fails() { echo why >&2; false; echo continued; }
stage spins full cpu ""
stage_spins() { python3 -c $'import time\\nwhile time.process_time() < 1.2: sum(range(99999))'; }
"""


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    (tmp_path / "tests").mkdir()
    for name in "tests/run", "tests/environment.sh":
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "tests/stages.sh").write_text(STAGES)
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "--quiet"], check=True)


def shell(command):
    environment = os.environ | {"PICCOLO_ROTATION": ""}
    return subprocess.run(command, shell=True, env=environment, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("command", "stages"),
    [
        ("tests/run", "test-programs programs even odd"),
        ("PICCOLO_ROTATION=24 tests/run --rotate", "test-programs programs even"),
        ("PICCOLO_ROTATION=23 tests/run --rotate", "test-programs programs odd"),
        ("PICCOLO_ROTATION=1 tests/run --rotate", "test-programs programs"),
        ("PICCOLO_ROTATION=4 tests/run --rotate odd", "odd"),
        ("tests/run --rotate --full", "test-programs programs even fails spins odd"),
        ("PICCOLO_ROTATION=x tests/run --rotate", ""),
    ],
)
def test_the_arguments_and_the_rotation_select_the_stages(command, stages):
    assert re.findall(r"(?m)^(\S+) +(?:ok|FAILED) ", shell(command).stdout) == stages.split()


def test_code_changes_the_rotation_and_markdown_does_not():
    first, after_page, after_code = (
        re.search("replay: .*", shell(f"echo >>{file}; git add .; tests/run odd").stdout)[0]
        for file in ("code.rs", "tests/page.md", "code.rs")
    )
    assert first == after_page != after_code


def test_a_stage_fails_the_run_at_its_first_failing_command():
    run = shell("tests/run fails")
    assert (run.returncode, run.stderr) == (1, "why\n")
    assert "continued" not in run.stdout


def test_the_table_has_the_cpu_time_of_the_programs_of_a_stage():
    assert re.search(r"(?m)^spins +ok +\d+ +[1-9]$", shell("tests/run spins").stdout)
