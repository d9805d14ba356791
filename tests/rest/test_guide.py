"""Every example of the guide's pages on REST prints what stands behind its arrows."""

import re

import pytest

from examples import blocks, run
from gateway import ROOT, Gateway

PAGES = sorted((ROOT / "docs/guide").glob("rest*.md"))
# A page of keys ends after a quarter of a second, and may be empty then on a machine that is busy.
TRIES_MAX = 100


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_page_says_what_happens(page, node, tmp_path):
    (_, start), *examples = blocks(page.read_text())
    program, *flags = start.replace("--nodes 127.0.0.1:7379", "").split()
    assert program == "cerializer" and examples
    with Gateway(node, *flags) as rest:
        for language, example in examples:
            if language == "html":  # browser.mjs runs it.
                continue
            example = example.replace("127.0.0.1:8080", f"127.0.0.1:{rest.port}")
            tries = (run(language, example, tmp_path) for _ in range(TRIES_MAX))
            done = next(done for done in tries if '"keys":[]' not in done.stdout)
            assert done.returncode == 0, example + done.stderr
            assert done.stdout.splitlines() == re.findall(r"(?m)^(?:#|//) -> (.*)", example)
