"""Every test belongs to a stage of tests/stages.sh, or to `cargo test`.

The stages take all ignored Rust tests of the default targets that they do not skip. So a Rust test
can be left out only by `--skip` or by a required feature.
"""

import re
import subprocess
import tomllib
from pathlib import Path

from tests.harness.project import ROOT

STAGES = (ROOT / "tests/stages.sh").read_text()
# The programs here are tests themselves. Those elsewhere are parts of a test, or tools.
PROGRAM_PATTERNS = ("tests/compat/*.py", "tests/suites/load/*.py", "tests/suites/*/**/__main__.py")


def commands(stages):
    """The lines that run something, with continuation lines joined."""
    lines = stages.replace("\\\n", " ").splitlines()
    return [it for it in lines if not re.match(r"\s*#|(stage|folders|readonly) ", it)]


def tracked(*patterns):
    words = ["git", "ls-files", "--", *(f":(glob){pattern}" for pattern in patterns)]
    listed = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True)
    return [Path(name) for name in listed.stdout.split()]


def runs(command, file):
    """Whether the command names the file or one of its folders, as a path or a module."""
    if f"--ignore {file}" in command or "--collect-only" in command:
        return False
    paths = re.findall(r"(?<![\w/.])tests/[\w/.]+", command)
    modules = [it.replace(".", "/") for it in re.findall(r"(?<= )tests\.[\w.]+", command)]
    named = {Path(it) for it in paths + modules}
    return not named.isdisjoint({file, file.with_suffix(""), *file.parents})


def python_tests_without_a_stage(stages):
    programs = [it for it in tracked(*PROGRAM_PATTERNS) if "__main__" in (ROOT / it).read_text()]
    files = {*tracked("tests/**/test_*.py"), *programs}
    return {str(it) for it in files if not any(runs(line, it) for line in commands(stages))}


def rust_tests_without_a_stage(stages):
    text = "\n".join(commands(stages))
    # `system-data` runs what `system` skips, from one list. Valgrind's script runs the canary.
    skipped = set(re.findall(r"--skip[ =]([\w:]+)", text)) - {"canary"}
    filters = set(re.findall(r"(?<!--skip) ([\w:]+)", text))
    manifests = [tomllib.loads((ROOT / it).read_text()) for it in tracked("**/Cargo.toml")]
    targets = [target for manifest in manifests for target in manifest.get("test", [])]
    optional = {target["name"] for target in targets if "required-features" in target}
    whole = ",".join(re.findall(r"--test=\{([\w,]+)\}", text)).split(",")
    return (skipped - filters) | (optional - set(whole))


def test_every_test_belongs_to_a_stage():
    assert python_tests_without_a_stage(STAGES) == set()
    assert rust_tests_without_a_stage(STAGES) == set()


def test_a_test_that_loses_its_stage_is_found():
    for command, file in [
        ("pytest tests/suites/pods/test_startup.py", "tests/suites/pods/test_startup.py"),
        ("-m tests.compat.tls_clients", "tests/compat/tls_clients.py"),
        ("_mounts tests/suites/module_types/test_upgrade.py", "module_types/test_upgrade.py"),
    ]:
        (found,) = python_tests_without_a_stage(STAGES.replace(command, ""))
        assert found.endswith(file)
    for words, name in [("--ignored autoscaler::", "autoscaler::"), (",operating", "operating")]:
        assert rust_tests_without_a_stage(STAGES.replace(words, "")) == {name}


def test_each_stage_with_minutes_names_folders_that_exist():
    assert re.findall(r"(?m)^stage (\S+) \d+ .*\n(?!folders )", STAGES) == []
    folders = " ".join(re.findall(r"(?m)^(?:folders |readonly CORE_FOLDERS=\()([^)\n]*)", STAGES))
    assert [it for it in folders.split() if not (ROOT / it).exists()] == []
