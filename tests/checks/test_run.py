"""Runs tests/run in a small repository with stages of its own."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.project import ROOT

STAGES = """
readonly CORE_FOLDERS=(core)
group all
stage test-programs always build ""; stage_test_programs() { :; }
stage programs always build ""; stage_programs() { :; }
stage count-programs always nodes ""; stage_count_programs() { :; }
stage gateway 5 nodes ""; folders gateway tests/gateway; stage_gateway() { :; }
stage tool 2 nodes ""; folders tool; stage_tool() { :; }
stage manual 1 cargo ""; folders docs; stage_manual() { :; }
stage fails full cpu ""; stage_fails() { echo why >&2; false; echo continued; }
stage spins full cpu ""
stage_spins() { python3 -c $'import time\\nwhile time.process_time() < 1.2: sum(range(99999))'; }
"""


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    (tmp_path / "tests").mkdir()
    for name in "tests/run", "tests/environment.sh", "tests/selection.sh":
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "tests/stages.sh").write_text(STAGES)
    monkeypatch.chdir(tmp_path)
    assert shell("git init --quiet").returncode == 0
    commit("core", "gateway", "tool", "docs")


def shell(command):
    environment = os.environ | {"PICCOLO_ROTATION": ""}
    return subprocess.run(command, shell=True, env=environment, capture_output=True, text=True)


def change(folder):
    Path(folder).mkdir(exist_ok=True)
    with Path(folder, "file").open("a") as file:
        file.write("line\n")


def commit(*folders):
    for folder in folders:
        change(folder)
    identity = "-c user.name=test -c user.email=test@localhost"
    assert shell(f"git add . && git {identity} commit --allow-empty -m change").returncode == 0


def stages_run_by(command):
    """Without those that always run."""
    names = re.findall(r"(?m)^(\S+) +(?:ok|FAILED) ", shell(command).stdout)
    return " ".join(name for name in names if not name.endswith("programs"))


@pytest.mark.parametrize(
    ("command", "stages"),
    [
        ("tests/run", "gateway tool manual"),
        ("tests/run manual", "manual"),
        ("tests/run --full", "gateway tool fails spins manual"),
    ],
)
def test_the_arguments_select_the_stages(command, stages):
    assert stages_run_by(command) == stages


@pytest.mark.parametrize(
    "command",
    [
        "PICCOLO_ROTATION=x tests/run",
        "tests/run --changed=no-such-commit",
        "tests/run --changed --minutes=soon",
        "tests/run --changed tool",
        "tests/run --minutes=5",
        "tests/run --changed --minutes=5 --list",
    ],
)
def test_a_wrong_argument_is_refused(command):
    run = shell(command)
    assert (run.returncode, run.stdout) == (2, "")


@pytest.mark.parametrize(
    ("commits", "rotation", "stages"),
    [
        (["elsewhere"], 0, ""),
        (["tests/gateway"], 0, "gateway"),
        (["docs", "tool", "gateway"], 0, "gateway tool manual"),
        (["gateway", "tool", "docs"], 0, "manual tool gateway"),
        (["core"], 0, "gateway tool manual"),
        (["core"], 1, "tool manual gateway"),
        (["tool", "core"], 0, "tool gateway manual"),
        (["tool", "core"], 1, "tool manual gateway"),
    ],
)
def test_the_latest_changes_come_first_and_the_core_rotates(commits, rotation, stages):
    for folder in commits:
        commit(folder)
    command = f"PICCOLO_ROTATION={rotation} tests/run --changed=HEAD~{len(commits)}"
    assert stages_run_by(command) == stages


def test_a_change_counts_before_its_commit_unless_the_range_ends_earlier():
    commit("docs")
    commit("gateway")
    change("tool")
    assert stages_run_by("tests/run --changed=HEAD") == "tool"
    assert stages_run_by("tests/run --changed=HEAD~2..HEAD~1") == "manual"


def test_the_default_base_is_100_commits_back_or_else_before_the_first():
    for _ in range(99):
        commit()
    assert sorted(stages_run_by("tests/run --changed").split()) == ["gateway", "manual", "tool"]
    commit("tool")
    assert stages_run_by("tests/run --changed") == "tool"


def test_a_stage_that_would_end_too_late_is_left_out_and_named():
    commit("tool")
    commit("gateway")
    command = "tests/run --changed=HEAD~2 --minutes=4"
    assert stages_run_by(command) == "tool"
    assert "left out for lack of time: tests/run gateway\n" in shell(command).stdout


def test_a_changed_stage_can_fail_the_run():
    with Path("tests/stages.sh").open("a") as stages:
        stages.write("stage_tool() { false; }\n")
    change("tool")
    assert shell("tests/run --changed=HEAD").returncode == 1


def test_code_changes_the_rotation_and_markdown_does_not():
    first, after_page, after_code = (
        re.search("replay: .*", shell(f"echo >>{file}; git add .; tests/run manual").stdout)[0]
        for file in ("code.rs", "tests/page.md", "code.rs")
    )
    assert first == after_page != after_code


def test_a_stage_fails_the_run_at_its_first_failing_command():
    run = shell("tests/run fails")
    assert (run.returncode, run.stderr) == (1, "why\n")
    assert "continued" not in run.stdout


def test_the_table_has_the_cpu_time_of_the_programs_of_a_stage():
    assert re.search(r"(?m)^spins +ok +\d+ +[1-9]$", shell("tests/run spins").stdout)
