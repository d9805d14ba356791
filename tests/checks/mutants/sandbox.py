"""A copy of the sources with its own target folder, in which checks run."""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .checks import Check
from .mutants import Mutant

ROOT = Path(__file__).resolve().parents[3]

# Guards against a mutant that makes a test hang. A timeout is an error, not a kill.
TIMEOUT = "60m"


class CheckError(Exception):
    """A check gave no verdict on a mutant."""


class Sandbox:
    """Keeps what it built in `folder` for the next run."""

    def __init__(self, folder: Path) -> None:
        self.tree = folder / "tree"
        self.environment = {
            "PICCOLO_WIDE": "1",
            **os.environ,
            "CARGO_TARGET_DIR": str(folder / "target"),
            "CARGO_INCREMENTAL": "1",
        }
        self.passed: set[Check] = set()

    def copy_sources(self) -> None:
        """Updates the copy. Unchanged files keep their times, so cargo does not rebuild them."""
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True)
        names = {name for name in listed.stdout.split("\0") if (ROOT / name).is_file()}
        for path in [path for path in self.tree.rglob("*") if path.is_file()]:
            if str(path.relative_to(self.tree)) not in names:
                path.unlink()
        for name in names:
            source, target = ROOT / name, self.tree / name
            if not target.exists() or target.read_bytes() != source.read_bytes():
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, target)

    @contextmanager
    def mutated(self, mutant: Mutant) -> Iterator[None]:
        path = self.tree / mutant.file
        original = path.read_text()
        path.write_text(original.replace(mutant.old, mutant.new))
        try:
            yield
        finally:
            path.write_text(original)

    def require_pass(self, check: Check) -> None:
        """Runs a check on the unmutated tree, once: one that always fails proves nothing."""
        if check not in self.passed and (failure := self.run(check)):
            raise CheckError(f"{check.name} fails without a mutant: {failure}")
        self.passed.add(check)

    def run(self, check: Check) -> str | None:
        """Returns what failed, or None if the check passes."""
        with self.cargo(check.build) as build:
            output = build.communicate()[0]
        if build.returncode != 0:
            raise CheckError(f"the build for {check.name} fails:\n{output}")
        output = ""
        with self.cargo(check.run) as run:
            for line in run.stdout or []:
                output += line
                if found := re.search(check.failure, line):
                    return ", ".join(filter(None, found.groups()))
            status = run.wait()
        if status != 0 or not re.search(check.success, output):
            raise CheckError(f"{check.name} gives no verdict (exit status {status}):\n{output}")
        return None

    @contextmanager
    def cargo(self, arguments: tuple[str, ...]) -> Iterator[subprocess.Popen[str]]:
        """Runs cargo in a process group of its own, and kills what is left of it afterwards."""
        with subprocess.Popen(
            ["timeout", TIMEOUT, "cargo", "--locked", "--quiet", *arguments],
            cwd=self.tree,
            env=self.environment,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
        ) as process:
            try:
                yield process
            finally:
                if process.poll() is None:
                    with suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
