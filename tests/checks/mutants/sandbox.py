"""A copy of the sources with planted mutants and its own target folder."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .mutants import Mutant
from .schemata import plant

ROOT = Path(__file__).resolve().parents[3]


class Sandbox:
    """Keeps what it built in `folder` for the next run."""

    def __init__(self, folder: Path) -> None:
        self.tree = folder / "tree"
        self.environment = {
            "PICCOLO_WIDE": "1",
            # A test must get the same random cases with and without a mutant.
            "PROPTEST_RNG_SEED": "7380",
            **os.environ,
            "CARGO_TARGET_DIR": str(folder / "target"),
            "CARGO_INCREMENTAL": "1",
        }

    def copy_sources(self, mutants: Sequence[Mutant]) -> None:
        """Updates the copy. Unchanged files keep their times, so cargo does not rebuild them."""
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True)
        names = {name for name in listed.stdout.split("\0") if (ROOT / name).is_file()}
        for path in [path for path in self.tree.rglob("*") if path.is_file()]:
            if str(path.relative_to(self.tree)) not in names:
                path.unlink()
        for name in names:
            content, target = (ROOT / name).read_bytes(), self.tree / name
            if planted := [mutant for mutant in mutants if mutant.file == name]:
                content = plant(content.decode(), planted).encode()
            if not target.exists() or target.read_bytes() != content:
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_bytes(content)
                shutil.copymode(ROOT / name, target)
