"""The parts of tests/bench/deployed that need no servers."""

import pytest

from tests.bench.deployed import results, runs
from tests.bench.deployed.operations import ORDER, VALUE, WORKLOADS, Operation, Outcome, Replies
from tests.bench.deployed.runs import CHAINS, Run
from tests.bench.deployed.tally import Tally
from tests.bench.samples import Sample

QUEUED = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n"
COMMITTED = QUEUED + b"*2\r\n:7\r\n:1\r\n"


@pytest.mark.parametrize(
    ("operation", "received", "outcome"),
    [
        (ORDER, COMMITTED, Outcome.SUCCESS),
        (ORDER, QUEUED + b"-BUSY try again\r\n", Outcome.BUSY),
        (ORDER, QUEUED + b"-BUSYKEY exists\r\n", Outcome.FAILURE),
        (ORDER, QUEUED + b"*-1\r\n", Outcome.FAILURE),
        (ORDER, QUEUED + b"*2\r\n-OOM full\r\n:1\r\n", Outcome.FAILURE),
        (ORDER.with_wait(), COMMITTED + b":2\r\n", Outcome.SUCCESS),
        (ORDER.with_wait(), COMMITTED + b":0\r\n", Outcome.FAILURE),
        (WORKLOADS["20-multis"], COMMITTED * 20, Outcome.SUCCESS),
        (WORKLOADS["20-multis"], QUEUED + b"-UNKNOWN\r\n" + COMMITTED * 19, Outcome.FAILURE),
        (WORKLOADS["get"].with_wait(), b"$100\r\n%b\r\n" % VALUE, Outcome.SUCCESS),
        (WORKLOADS["get"], b"$7\r\n-BUSY\r\n\r\n", Outcome.FAILURE),
        (WORKLOADS["job"], b"$-1\r\n", Outcome.FAILURE),
    ],
)
def test_the_last_byte_of_the_replies_gives_their_outcome(
    operation: Operation, received: bytes, outcome: Outcome
) -> None:
    replies = Replies(operation)
    *early, last = (replies.feed(bytes([byte])) for byte in received)
    assert not any(early)
    assert last is Replies(operation).feed(received) is outcome


def test_only_successes_within_the_measurement_count_for_the_rate() -> None:
    tally = Tally(10, 12)
    for outcome in Outcome:
        for now in (9, 11, 12):
            tally.add(outcome, 0, now)
    assert tally.figures()["per_second"] == 0.5


def test_a_failure_also_counts_during_the_warm_up() -> None:
    tally = Tally(10, 12)
    tally.add(Outcome.FAILURE, 8, 9)
    assert tally.figures()["failures"] == 1


def test_percentiles_are_those_of_the_successes() -> None:
    tally = Tally(0, 200)
    for seconds in range(100, 0, -1):
        tally.add(Outcome.SUCCESS, 0, seconds)
        tally.add(Outcome.BUSY, 0, 0)
    assert (tally.figures()["p50_ms"], tally.figures()["p99_ms"]) == (50_000, 99_000)


def test_a_partly_written_run_is_not_read() -> None:
    assert runs.parse("1 a more\n2 b last\n3 a la") == [Run(1, "a", False), Run(2, "b", True)]


def test_a_lost_job_is_found_at_the_start_and_at_the_end_of_a_chain() -> None:
    assert runs.missing([1, 2, 3], [Run(1, "a", True), Run(3, "a", False)]) == {2, 3 + CHAINS}


def test_a_repeated_job_and_one_that_was_never_enqueued_are_found() -> None:
    chain = [Run(1, "a", False), Run(1 + CHAINS, "b", True)]
    assert runs.surplus([1], [*chain, chain[0], Run(2, "a", True)]) == {1, 2}


def rates(workload: str, server: str, *values: float) -> list[Sample]:
    return [Sample(workload=workload, server=server, figures={"per_second": n}) for n in values]


def verdicts(samples: list[Sample]) -> list[bool]:
    return [is_met for _, is_met in results.floors(samples)]


@pytest.mark.parametrize("server", results.SHARDS.values())
@pytest.mark.parametrize(("middle", "is_met"), [(100, True), (99, False)])
def test_a_floor_applies_to_the_median_round(server: str, middle: int, is_met: bool) -> None:
    title = WORKLOADS["multi-hot"].title
    ours = rates(title, results.subject(server, 16), 0, 900, middle)
    theirs = rates(title, results.subject(results.VALKEY, 16), 1000, 1000, 1000)
    assert verdicts(ours + theirs) == [is_met]


def test_a_baseline_without_successes_misses_the_floor() -> None:
    assert verdicts(rates("RQ", "database 0", 5) + rates("RQ", "database 16", 0)) == [False]


def test_one_failure_fails_the_run() -> None:
    assert verdicts([Sample(workload="SET", server="any", figures={"failures": 1})]) == [False]


def test_one_long_wait_of_another_key_fails_an_overload_that_keeps_its_rate() -> None:
    rounds = [{"ratio": 0.8, "unrelated_ms": wait} for wait in (5, 250, 5)]
    measured = [Sample(workload="400 clients", server="overload", figures=one) for one in rounds]
    assert verdicts(measured) == [True, False]
