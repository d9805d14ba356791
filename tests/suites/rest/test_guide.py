"""Every example in the guide's REST pages prints the output shown after its `->` arrows."""

import re

import pytest

from tests.harness.examples import blocks, run
from tests.harness.project import ROOT
from tests.suites.rest.gateway import Gateway

PAGES = sorted((ROOT / "docs/applications").glob("rest*.md"))
# Attempts for an example that a timer cuts short on a busy machine.
TRIES_MAX = 100


def is_cut_short(example, printed, promised):
    """A page of keys ends after a quarter of a second, and a watch at its `for=`."""
    is_prefix = len(printed) < len(promised) and printed == promised[: len(printed)]
    return '"keys":[]' in printed or ("&for=" in example and is_prefix)


def parts() -> dict[str, str]:
    """The pages, split before each block that starts a gateway."""
    found = {}
    for page in PAGES:
        introduction, *rest = re.split(r"(?m)^(?=```\ncerializer )", page.read_text())
        assert rest and "```" not in introduction, page
        found |= {f"{page.name}-{number}": part for number, part in enumerate(rest)}
    return found


@pytest.mark.parametrize("part", parts())
def test_the_page_says_what_happens(part, node, tmp_path):
    (_, start), *examples = blocks(parts()[part])
    program, *flags = start.replace("--nodes 127.0.0.1:7379", "").split()
    assert program == "cerializer" and examples
    with Gateway(node, *flags) as rest:
        for language, example in examples:
            if language == "html":  # browser.mjs runs it.
                continue
            example = example.replace("127.0.0.1:8080", f"127.0.0.1:{rest.port}")
            example = example.replace("127.0.0.1:7379", f"127.0.0.1:{node.port}")
            promised = re.findall(r"(?m)^(?:#|//) -> (.*)", example)
            for _ in range(TRIES_MAX):
                done = run(language, example, tmp_path)
                assert done.returncode == 0, example + done.stderr
                printed = done.stdout.splitlines()
                if not is_cut_short(example, printed, promised):
                    break
            assert printed == promised
