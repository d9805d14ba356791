"""The parts of tests/bench/deployed that need no servers."""

import pytest

from tests.bench.deployed import cells, results, runs
from tests.bench.deployed.local_read_results import IN_ZONES, KILLED, OFF, ON
from tests.bench.deployed.operations import ORDER, VALUE, WORKLOADS, Operation, Outcome, Replies
from tests.bench.deployed.runs import CHAINS, Run
from tests.bench.deployed.servers import Deployment
from tests.bench.deployed.tally import Tally, mean_ms
from tests.bench.deployed.warm_up import WarmUp
from tests.bench.samples import Sample
from tests.harness.waiting import PATIENCE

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


@pytest.mark.parametrize("fault", ["failures", "slow_nodes"])
def test_one_fault_fails_the_run(fault: str) -> None:
    assert verdicts([Sample(workload="SET", server="any", figures={fault: 1})]) == [False]


def test_one_long_wait_of_another_key_fails_an_overload_that_keeps_its_rate() -> None:
    rounds = [{"ratio": 0.8, "unrelated_ms": wait} for wait in (5, 250, 5)]
    measured = [Sample(workload="400 clients", server="overload", figures=one) for one in rounds]
    assert verdicts(measured) == [True, False]


def round_trips(server: str, *values: float, row: str = "set") -> list[Sample]:
    title = cells.ROWS[row].title
    return [Sample(workload=title, server=server, figures={"round_trips": n}) for n in values]


def test_each_placement_has_its_own_floor_of_round_trips() -> None:
    measured = round_trips(cells.ONE_NODE, 1, 9, 2.5) + round_trips(cells.SPREAD, 1, 9, 2.5)
    assert verdicts(measured) == [False, True]


@pytest.mark.parametrize(("multi", "is_met"), [(10, True), (9, False), (mean_ms(15, 0), False)])
def test_on_six_nodes_the_script_is_judged_only_beside_its_multi(
    multi: float, is_met: bool
) -> None:
    script = round_trips(results.SIX_NODES, 25, row="job")
    assert verdicts(script + round_trips(results.SIX_NODES, multi, row="job-multi")) == [is_met]


def test_a_cell_without_successes_misses_its_floor() -> None:
    assert mean_ms(15, 3000) == 5
    assert verdicts(round_trips(cells.SPREAD, mean_ms(3, 0))) == [False]


def test_only_loads_without_conflicts_share_a_cluster_and_the_slowest_warms_it_up() -> None:
    names = {row: name for name, row in cells.ROWS.items()}
    one, spread = (
        [[names[row] for row in group.rows] for group in cells.groups(cells.DEFAULT_ROWS, where)]
        for where in (cells.ONE_NODE, cells.SPREAD)
    )
    assert one == [["multi-2", "set", "get"], ["multi-one-hot"], ["job"], ["job-multi"]]
    assert spread == [["set", "get"], ["multi-2"], ["multi-one-hot"], ["job"], ["job-multi"]]


def test_a_warm_up_ends_once_the_last_leader_has_moved() -> None:
    percents = [34, 34, 70, 99.5, 100, 100, 34]

    class Gathering(Deployment):
        def led_percent(self) -> float:
            return percents[0]

    warm_up = WarmUp("SET", Gathering([]), PATIENCE)
    warm_up.run(lambda _: percents.pop(0))
    assert percents == [100, 34] and not warm_up.is_undone()
    percents.pop(0)
    assert warm_up.is_undone()


def test_one_long_write_misses_the_floor_even_if_it_ends_after_the_measurement() -> None:
    tally = Tally(10, 12)
    tally.add(Outcome.SUCCESS, 11, 14)
    rounds = [{"longest_seconds": seconds} for seconds in (1, tally.longest_seconds, 1)]
    assert verdicts([Sample(workload=KILLED, server=ON, figures=one) for one in rounds]) == [False]


@pytest.mark.parametrize(("off", "is_met"), [(1000, True), (999, False), (0, False)])
def test_bytes_between_zones_are_compared_with_the_setting_off(off: int, is_met: bool) -> None:
    sent = {ON: 350, OFF: off}
    measured = [Sample(workload=IN_ZONES[6], server=it, figures={"bytes": sent[it]}) for it in sent]
    assert verdicts(measured) == [is_met]
