"""An mdBook preprocessor that adds the files outside docs/ to which the manual links.

mdBook publishes only docs/. With this, the same links work in the repository and in the book.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
# Code is matched first, so that nothing in it counts as a link.
CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?P<file>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)", re.DOTALL)

Json = dict[str, Any]


def book_path(file: Path) -> Path:
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    if file.suffix == ".md":
        return "repository" / file.relative_to(ROOT)
    return Path(f"source/{file.relative_to(ROOT)}.md")


def relink(text: str, page: Path, linked: set[Path]) -> str:
    """Rewrites the page's links for the book, and adds their targets to `linked`."""

    def replace(found: re.Match[str]) -> str:
        if not found["file"]:
            return found[0]
        file = (page.parent / found["file"]).resolve()
        if not file.exists():
            sys.exit(f"{page}: the link to {found['file']} leads nowhere")
        linked.add(file)
        # mdBook renders the summary under this name.
        target = Path("toc.html") if file == DOCS / "SUMMARY.md" else book_path(file)
        return f"]({os.path.relpath(target, book_path(page).parent)}{found['anchor'] or ''})"

    return CODE_OR_LINK.sub(replace, text)


def source_page(file: Path) -> Json:
    """A page with the text of a file, or with the names in a directory."""
    text = "\n".join(sorted(os.listdir(file))) if file.is_dir() else file.read_text()
    fence = "```" + max(re.findall("`+", text), key=len, default="")
    code = f"{fence}{file.suffix[1:] or 'text'}\n{text.rstrip()}\n{fence}"
    return new_chapter(str(file.relative_to(ROOT)), str(book_path(file)), code, [])


def new_chapter(name: str, path: str, text: str, children: list[Json]) -> Json:
    chapter = {
        "name": name,
        "content": f"# `{name}`\n\n{text}\n",
        # The sidebar takes the depth of a chapter from its number.
        "number": [0] if children else [0, 0],
        "sub_items": children,
        "path": path,
        "source_path": path,
        "parent_names": [],
    }
    return {"Chapter": chapter}


def chapters(items: list[Json]) -> Iterator[Json]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def main() -> None:
    _, book = json.load(sys.stdin)
    linked: set[Path] = set()
    for chapter in chapters(book["items"]):
        page = (DOCS / chapter["path"]).resolve()
        chapter["path"] = chapter["source_path"] = str(book_path(page))
        chapter["content"] = relink(chapter["content"], page, linked)
    sources = [source_page(it) for it in sorted(linked) if book_path(it).parts[0] == "source"]
    intro = "The sidebar lists the files to which the manual links."
    book["items"].append(new_chapter("Source files", "source/index.md", intro, sources))
    json.dump(book, sys.stdout)


# mdBook first asks `supports RENDERER`, and takes exit code 0 for yes.
if __name__ == "__main__" and sys.argv[1:2] != ["supports"]:
    main()
