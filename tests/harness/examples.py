"""Blocks of code in Markdown, run as their readers would."""

import os
import pathlib
import re
import subprocess
import sys

from gateway import PATIENCE, ROOT

MODULES = pathlib.Path(os.environ.get("PICCOLO_NODE_MODULES", ROOT / "target/node/node_modules"))
INTERPRETERS = {
    "sh": ["sh", "-ec"],
    "python": [sys.executable, "-c"],
    "js": ["node", "--input-type=module", "--eval"],
}


def blocks(page):
    """Language and text of each."""
    return re.findall(r"(?ms)^```(\w*)\n(.*?)^```", page)


def run(language, text, folder):
    # `import` looks for modules beside the program, and nowhere else.
    folder = MODULES.parent if language == "js" else folder
    command = [*INTERPRETERS[language], text]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE)
