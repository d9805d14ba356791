"""Fills each fenced block of a Markdown page that follows a marker comment.

<!-- excerpt PATH "FIRST" ["LAST" | LINES] -->   source code; see `excerpts.excerpt`
<!-- scenario NAME -->                          a scenario's file
<!-- transcript NAME -->, <!-- diagram NAME --> its output
<!-- mutant NAME -->                            the edit that its exercise makes
"""

import re
import shlex
from collections.abc import Callable

MARKED_BLOCK = re.compile(
    r"^(?P<marker> *<!--\s*(?P<words>(?:excerpt|scenario|transcript|diagram|mutant)\b.*?)-->)"
    r"(?:(?P<fence>\s*```\w*\n)(?P<body>.*?)(?=^ *```$))?",
    re.MULTILINE | re.DOTALL,
)


def refresh(
    page: str, generate: Callable[[list[str]], str], *, may_change: bool
) -> tuple[str, list[str]]:
    """Returns the page with current blocks, and its problems as `LINE: CAUSE`."""
    problems = []

    def fill(block: re.Match[str]) -> str:
        line = page.count("\n", 0, block.start()) + 1
        if not block["fence"]:
            problems.append(f"{line}: a fenced block must follow the marker")
            return block[0]
        try:
            words = shlex.split(block["words"])
            body = generate(words)
        except (ValueError, OSError) as error:
            problems.append(f"{line}: {error}")
            return block[0]
        if body != block["body"] and not may_change:
            problems.append(f"{line}: stale {words[0]}; run `python3 -m tests.tour refresh`")
        return block["marker"] + block["fence"] + body

    return MARKED_BLOCK.sub(fill, page), problems
