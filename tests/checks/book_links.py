"""Checks that every link of the built book leads to a file and an anchor inside the book.

python3 -m tests.checks.book_links target/book
"""

import html
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit


def attributes(text: str, names: str) -> set[str]:
    return {html.unescape(it) for it in re.findall(rf'<\w[^<>]*?\s(?:{names})="([^"]*)"', text)}


def broken_links(book: Path) -> Iterator[str]:
    # The links of 404.html are relative to the root of a web server.
    pages = {it: it.read_text() for it in book.rglob("*.html") if it.name != "404.html"}
    anchors = {page: attributes(text, "id") for page, text in pages.items()}
    if not pages:
        yield f"{book} has no pages"
    for page, text in pages.items():
        for link in attributes(text, "href|src"):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (page.parent / unquote(url.path)).resolve() if url.path else page
            has_anchor = not url.fragment or unquote(url.fragment) in anchors.get(target, ())
            if not (target.is_relative_to(book) and target.is_file() and has_anchor):
                yield f"{page.relative_to(book)}: the link to {link} leads nowhere"


if __name__ == "__main__":
    sys.exit("\n".join(sorted(broken_links(Path(sys.argv[1]).resolve()))) or 0)
