"""Range requests."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.suites.rest.gateway import MIB


@pytest.mark.parametrize("size", [100, 3 * MIB])
def test_a_part_is_what_was_asked_for(rest, size):
    value = random.Random(size).randbytes(size)
    tag = rest.put("k", value)
    for span, first, end in [
        ("0-0", 0, 1),
        ("-7", size - 7, size),
        (f"{size // 4}-{size - 20}", size // 4, size - 19),
        (f"{size // 2}-", size // 2, size),
        (f"3-{10**30}", 3, size),
        (f"-{size + 1}", 0, size),
    ]:
        answer = rest.get("k", Range=f"bytes={span}", If_Range=tag)
        assert answer.headers["Content-Range"] == f"bytes {first}-{end - 1}/{size}"
        assert (answer.status, answer.body) == (206, value[first:end])
    for span in (f"{size}-", "-0", "5-2"):
        answer = rest.get("k", Range=f"bytes={span}")
        assert (answer.status, answer.headers["Content-Range"]) == (416, f"bytes */{size}")
    for span in ("bytes=0-1,5-6", "lines=1-2", "bytes=x"):
        assert rest.get("k", Range=span).body == value
    rest.put("k", value)
    assert rest.get("k", Range="bytes=0-0", If_Range=tag).status == 200


def test_a_part_belongs_to_its_tag_while_the_value_changes(rest):
    def write(numbers):
        return {rest.put("k", bytes([at]) * 70_000): bytes([at]) for at in numbers}

    first, parts = write([0]), []
    with ThreadPoolExecutor(1) as pool:
        others = pool.submit(write, range(1, 256))
        while not (parts and others.done()):
            parts.append(rest.get("k", Range="bytes=9-9"))
    written = first | others.result()
    assert all(part.body == written[part.headers["ETag"]] for part in parts)
