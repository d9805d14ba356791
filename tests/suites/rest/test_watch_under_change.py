"""Watching while the membership changes. tests/bench/watch.py measures the sustained rate."""

import pytest

from tests.suites.rest.counters import watch_through_changes
from tests.suites.rest.gateway import IS_FULL


@pytest.mark.parametrize(
    ("copies", "rate"),
    [(3, 500), (1, 500), (3, 11_000)],
    ids=["three_copies", "one_copy", "high_rate"],
)
def test_each_change_comes_once_through_a_join_a_leave_and_a_crash(copies, rate):
    if (copies, rate) != (3, 500) and not IS_FULL:
        pytest.skip("in the full set")
    outcome = watch_through_changes(copies, rate)
    assert outcome.resets_before_crash == 0
    # With one replica the crash loses keys, which must be reported as a reset.
    assert (outcome.resets > 0) == (copies == 1)
