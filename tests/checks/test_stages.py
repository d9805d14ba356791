"""Every test belongs to a stage of tests/stages.sh, or to `cargo test`.

The stages take all ignored Rust tests of the default targets that they do not skip. So a Rust test
can be left out only by `--skip`, by a required feature, or because no tested target has its file.
"""

import re
import subprocess
import tomllib
from pathlib import Path

from tests.harness.project import ROOT

STAGES = (ROOT / "tests/stages.sh").read_text()
# The programs here are tests themselves. Those elsewhere are parts of a test, or tools.
PROGRAM_PATTERNS = ("tests/compat/*.py", "tests/suites/load/*.py", "tests/suites/*/**/__main__.py")
# Together, these commands run all Rust test programs, and all parts of `system`.
RUST_COMMANDS = (
    'run_crate_tests "$scratch/sans-io"',
    'run_crate_tests "$scratch/crates"',
    'run_crate_tests "$scratch/loadgen"',
    "run_test system --quiet",
    'run_system_tests "${DATA_TESTS[@]}"',
    'run_system_tests "${DATA_TESTS[@]/#/--skip=}"',
)


def commands(stages):
    """The lines that run something, with continuation lines joined."""
    lines = stages.replace("\\\n", " ").splitlines()
    return [it for it in lines if not re.match(r"\s*#|(stage|folders|readonly) ", it)]


def tracked(*patterns):
    """The files that are in Git, or not yet added to it."""
    words = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--"]
    words += [f":(glob){pattern}" for pattern in patterns]
    listed = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True)
    return [Path(name) for name in listed.stdout.split() if (ROOT / name).exists()]


def runs(command, file):
    """Whether the command runs all tests of the file, which it names as a path or a module."""
    if any(words in command for words in (f"--ignore {file}", "--collect-only", " -k ")):
        return False
    paths = {Path(it) for it in re.findall(r"(?<![\w/.])tests/[\w/.]+", command)}
    modules = {Path(it.replace(".", "/")) for it in re.findall(r"(?<= )tests\.[\w.]+", command)}
    # The program of the containers' suite runs pytest on its folder.
    is_in_program = file.name == "__main__.py" or file.parent.name == "containers"
    module = file.parent if is_in_program else file.with_suffix("")
    return module in modules or not paths.isdisjoint({file, *file.parents})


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
    missing = {command for command in RUST_COMMANDS if command not in text}
    return (skipped - filters) | (optional - set(whole)) | missing


def rust_files_without_a_target():
    """The files in tests/ that have a test, and are neither a module nor a tested target."""
    targets = set()
    for path in tracked("tests/**/Cargo.toml"):
        manifest = tomllib.loads((ROOT / path).read_text())
        programs = [it for it in manifest.get("bin", []) if it.get("test", True)]
        listed = [manifest.get("lib", {}), *manifest.get("test", []), *programs]
        targets |= {path.parent / it["path"] for it in listed if "path" in it}
        if manifest.get("package", {}).get("autotests", True):
            targets |= set(tracked(f"{path.parent}/tests/*.rs"))
    texts = {path: (ROOT / path).read_text() for path in tracked("tests/**/*.rs")}

    def is_module(path):
        module = path.parent if path.name == "mod.rs" else path.with_suffix("")
        folder = module.parent
        parents = [folder.with_suffix(".rs"), *(it for it in texts if it.parent == folder)]
        return any(f"mod {module.name};" in texts.get(parent, "") for parent in parents)

    with_tests = {path for path, text in texts.items() if re.search(r"(?m)^\s*#\[test]", text)}
    return {str(path) for path in with_tests - targets if not is_module(path)}


def test_every_test_belongs_to_a_stage():
    left = python_tests_without_a_stage(STAGES) | rust_tests_without_a_stage(STAGES)
    assert not left, f"no stage runs {sorted(left)}: add each to a stage in tests/stages.sh"


def test_every_rust_test_is_compiled():
    left = rust_files_without_a_target()
    assert not left, f"no test program has {sorted(left)}: add a `mod` line or a [[test]] target"


def test_each_stage_has_a_declaration_and_a_function():
    declared = {name.replace("-", "_") for name in re.findall(r"(?m)^stage (\S+) ", STAGES)}
    assert declared == set(re.findall(r"(?m)^stage_(\w+)\(\)", STAGES))


def test_a_test_that_loses_its_stage_is_found():
    for command, file in [
        ("pytest tests/suites/pods/test_startup.py", "tests/suites/pods/test_startup.py"),
        ("-m tests.compat.tls_clients", "tests/compat/tls_clients.py"),
        ("_mounts tests/suites/module_types/test_upgrade.py", "module_types/test_upgrade.py"),
        ("pytest tests/suites/rest\n", "tests/suites/rest/test_guide.py"),
    ]:
        found = python_tests_without_a_stage(STAGES.replace(command, ""))
        assert any(it.endswith(file) for it in found)
    for words, name in [("--ignored autoscaler::", "autoscaler::"), (",operating", "operating")]:
        assert name in rust_tests_without_a_stage(STAGES.replace(words, ""))


def test_each_stage_with_minutes_names_folders_that_exist():
    assert re.findall(r"(?m)^stage (\S+) \d+ .*\n(?!folders )", STAGES) == [], "add `folders`"
    lists = re.findall(r"(?m)(?<=^folders ).*|(?<=CORE_FOLDERS=\()[^)]*", STAGES)
    folders = " ".join(lists)
    assert [it for it in folders.split() if not (ROOT / it).exists()] == []
