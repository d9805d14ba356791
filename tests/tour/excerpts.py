"""Finds an excerpt by its text, so that edits elsewhere in the file do not move it."""

import re
import textwrap

STRING_OR_COMMENT = re.compile(r"""'\\?.'|"(?:\\.|[^"\\])*"|//.*|# .*""")


def excerpt(source: str, first: str, last: str | None = None) -> str:
    """The lines from the only one that contains `first`.

    `last` is their number, or text in the last line. The default is the whole item or statement.
    """
    lines = source.splitlines()
    starts = [index for index, line in enumerate(lines) if first in line]
    if len(starts) != 1:
        raise ValueError(f"{len(starts)} lines contain {first!r}; exactly one must")
    lines = lines[starts[0] :]
    if last is None:
        count = item_length(lines)
    elif last.isdecimal():
        count = int(last)
    else:
        count = next((number for number, line in enumerate(lines, 1) if last in line), 0)
    if not 0 < count <= len(lines):
        raise ValueError(f"the end of the excerpt at {first!r} is not in the file")
    return textwrap.dedent("\n".join(lines[:count])) + "\n"


def item_length(lines: list[str]) -> int:
    """The number of lines of the first item or statement, or 0 if it does not end."""
    depth = 0
    for number, line in enumerate(lines, 1):
        code = STRING_OR_COMMENT.sub("", line).rstrip()
        depth += sum(map(code.count, "([{")) - sum(map(code.count, ")]}"))
        if depth <= 0 and code.endswith((";", "}", ",")):
            return number
    return 0
