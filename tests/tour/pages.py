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
    r"(?:(?P<fence>\s*```\w* *\n)(?P<body>.*?)(?=^ *``` *$))?",
    re.MULTILINE | re.DOTALL,
)
# A misspelled or misplaced marker would leave its block unchecked.
COMMENT_BEFORE_BLOCK = re.compile(r"<!--(?:(?!-->).)*-->(?=[\s>]*```)", re.DOTALL)


def line_at(page: str, offset: int) -> int:
    return page.count("\n", 0, offset) + 1


def refresh(
    page: str, generate: Callable[[list[str]], str], *, may_change: bool
) -> tuple[str, list[str]]:
    """Returns the page with current blocks, and its problems as `LINE: CAUSE`."""
    marker_ends = {block.end("marker") for block in MARKED_BLOCK.finditer(page)}
    problems = [
        f"{line_at(page, comment.start())}: wrong marker; tests/tour/pages.py lists the forms"
        for comment in COMMENT_BEFORE_BLOCK.finditer(page)
        if comment.end() not in marker_ends
    ]

    def fill(block: re.Match[str]) -> str:
        line = line_at(page, block.start())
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
