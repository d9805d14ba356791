"""Blocks of code in Markdown, run as their readers would."""

import re
import subprocess
import sys
from pathlib import Path

from tests.harness.project import NODE_MODULES
from tests.harness.waiting import PATIENCE

INTERPRETERS = {
    "sh": ["sh", "-ec"],
    "python": [sys.executable, "-c"],
    "js": ["node", "--input-type=module", "--eval"],
}


def blocks(page: str) -> list[tuple[str, str]]:
    """Language and text of each."""
    return re.findall(r"(?ms)^```(\w*)\n(.*?)^```", page)


def run(language: str, text: str, folder: Path) -> subprocess.CompletedProcess[str]:
    # `import` looks for modules beside the program, and nowhere else.
    folder = NODE_MODULES.parent if language == "js" else folder
    command = [*INTERPRETERS[language], text]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE)
