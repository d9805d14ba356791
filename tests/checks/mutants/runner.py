"""Builds each program of a sandbox once, and runs its cases with and without a mutant."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from .checks import Check, Program
from .mutants import Mutant
from .sandbox import Sandbox
from .schemata import VARIABLE

# Guards against a mutant that makes a case hang. A timeout is an error, not a kill.
CASE_TIMEOUT = "10m"
TEST_FLAGS = ("--exact", "--include-ignored", "--nocapture")


class BuildError(Exception):
    """A program does not compile, so no mutant can be judged by it."""


class CheckError(Exception):
    """A check gave no verdict on a mutant."""


class Runner:
    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.built: dict[Program, tuple[str, Path]] = {}
        self.controls: set[tuple[Program, str]] = set()

    def kill(self, mutant: Mutant) -> str | None:
        """Returns the first case that fails with the mutant, or None if the mutant survives."""
        check = mutant.check
        case = next((it for it in self.cases(check) if self.fails(check, it, mutant.name)), None)
        if case and (check.program, case) not in self.controls:
            if self.fails(check, case, mutant_name=""):
                raise CheckError(f"{case} fails without a mutant too")
            self.controls.add((check.program, case))
        return case

    def cases(self, check: Check) -> Sequence[str]:
        if not isinstance(check.cases, str):
            return check.cases
        command = [self.build(check.program)[0], "--list", "--skip", "canary", check.cases]
        if tests := re.findall(r"(\S+): test\n", subprocess.check_output(command, text=True)):
            return tests
        raise CheckError(f"{check.program.name} has no test that matches {check.cases}")

    def fails(self, check: Check, case: str, mutant_name: str) -> bool:
        executable, folder = self.build(check.program)
        flags = TEST_FLAGS if isinstance(check.cases, str) else ()
        command = ["timeout", CASE_TIMEOUT, executable, *case.split(), *flags]
        output = ""
        with self.start(command, folder, mutant_name) as run:
            for line in run.stdout or []:
                if re.search(check.failure, line):
                    return True
                output += line
            status = run.wait()
        if status != 0 or not re.search(check.success, output):
            raise CheckError(f"{case} gives no verdict (exit status {status}):\n{output}")
        return False

    def build(self, program: Program) -> tuple[str, Path]:
        """Returns the executable, and the folder of its package, in which it runs."""
        if program not in self.built:
            flags = ["--locked", "--quiet", "--message-format=json"]
            with self.start(["cargo", *program.build.split(), *flags], self.sandbox.tree) as cargo:
                lines = cargo.communicate()[0].splitlines(keepends=True)
            messages = [json.loads(line) for line in lines if line.startswith("{")]
            if cargo.returncode != 0:
                # Mutants cause many warnings, which would hide the errors.
                diagnostics = [it["message"] for it in messages if "message" in it]
                errors = "".join(it["rendered"] for it in diagnostics if it["level"] == "error")
                errors += "".join(line for line in lines if not line.startswith("{"))
                raise BuildError(f"{errors}{program.name} does not compile with the mutants")
            self.built[program] = next(
                (message["executable"], Path(message["manifest_path"]).parent)
                for message in messages
                if message.get("executable") and message["target"]["name"] == program.name
            )
        return self.built[program]

    @contextmanager
    def start(
        self, command: list[str], folder: Path, mutant_name: str = ""
    ) -> Iterator[subprocess.Popen[str]]:
        """Runs a command in a process group of its own, and kills what is left of it afterwards."""
        with subprocess.Popen(
            command,
            cwd=folder,
            env={**self.sandbox.environment, VARIABLE: mutant_name},
            errors="replace",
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
