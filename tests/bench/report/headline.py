"""The README's table, which says where Piccolo is ahead of Valkey and where it is behind."""

import math
import statistics
from collections.abc import Callable, Mapping
from typing import NamedTuple

from tests.bench.busy_moves import JOIN
from tests.bench.deployed.cells import ONE_NODE, ROWS, SPREAD
from tests.bench.deployed.results import (
    CRASH,
    DEFAULT_TIMEOUT,
    FAULTS,
    PARTITION,
    PICCOLO,
    SHORT_TIMEOUT,
    VALKEY_WITHOUT_WAIT,
    fault_row,
)
from tests.bench.replicated import CLUSTER_PORT
from tests.bench.report.results import Result
from tests.bench.report.tables import RenderError, figure, markdown

SECTIONS = ("failover", "busy-rebalancing", "one-node", "replicated", "round-trips", "memory")
# A smaller difference can change its sign from one run to the next.
EVEN_PERCENT_MAX, JOIN_EVEN_PERCENT_MAX = 10, 50
# The middle one of the measured sizes.
VALUE_BYTES = 216
VERDICTS = ("Piccolo", "even", "Valkey")

Results = Mapping[str, Result]


class Row(NamedTuple):
    what: str
    piccolo: str
    valkey: str
    # Valkey's cost divided by Piccolo's.
    lead: float
    even_percent_max: int = EVEN_PERCENT_MAX

    def ahead(self) -> str:
        factor = 1 + self.even_percent_max / 100
        is_even = 1 / factor <= self.lead <= factor
        return "even" if is_even else "Piccolo" if self.lead > 1 else "Valkey"


def table(results: Results) -> str:
    """Piccolo's largest lead comes first, and Valkey's last."""
    rows = [
        _lost_writes(results, PARTITION, "a partition that isolates the leader"),
        _lost_writes(results, CRASH, "a crash of the leader's host"),
        _failover(results),
        _busy_join(results),
        _cpu(results, "one node, pipelines of 16", "one-node", "SET, pipeline 16", "piccolo"),
        _cpu(results, "3 nodes, no pipelines", "replicated", "3 nodes, SET, pipeline 1"),
        _memory(results),
        _round_trips(results, "a GET", "get"),
        _round_trips(results, "a SET", "set"),
        _round_trips(results, "a transaction across slots", "multi-2", " (not in a cluster)"),
    ]
    rows.sort(key=lambda row: (VERDICTS.index(row.ahead()), -row.lead))
    cells = ([row.what, row.piccolo, row.valkey, row.ahead()] for row in rows)
    return markdown(["what", "Piccolo", "Valkey", "who is ahead"], cells)


def method(results: Results) -> str:
    setup = results[SECTIONS[0]]["setup"]
    return (
        f"Both servers share {setup['cores']} cores of {setup['cpu']} with their clients, and"
        f' "even" means within {EVEN_PERCENT_MAX} %, or {JOIN_EVEN_PERCENT_MAX} % for the join.'
        f" Clusters keep three copies of each key, and Valkey {setup['versions']['Valkey']} does"
        " not wait for its replicas, as by default. Faults and round trips are measured with a"
        " simulated round trip of 1 ms, and Piccolo needs the lower number of round trips if all"
        " clients use one node."
    )


def _lead(ours: float, theirs: float) -> float:
    return theirs / ours if ours else math.inf if theirs else 1


def _value(
    result: Result,
    workload: str,
    server: str,
    name: str,
    summary: Callable[[list[float]], float] = statistics.median,
) -> float:
    own = [sample for sample in result["samples"] if sample["workload"] == workload]
    if (value := figure("", server, name, summary=summary).value(own)) is None:
        raise RenderError(f"the README needs {name} of {workload} ({server})")
    return value


def _lost_writes(results: Results, fault: str, title: str) -> Row:
    """The mean, since a median would hide a loss in a minority of the faults."""
    ours, theirs = (
        _value(results["failover"], fault_row(fault, server), FAULTS, "lost", statistics.fmean)
        for server in (PICCOLO, SHORT_TIMEOUT)
    )
    piccolo, valkey = (f"{mean:,.{1 if 0 < mean < 10 else 0}f}" for mean in (ours, theirs))
    remark = " with a 1 s timeout" if fault == PARTITION else ""
    what = f"acknowledged writes lost in {title}"
    return Row(what, piccolo, valkey + remark, _lead(ours, theirs))


def _failover(results: Results) -> Row:
    ours, theirs, default = (
        _value(results["failover"], fault_row(CRASH, server), FAULTS, "seconds")
        for server in (PICCOLO, SHORT_TIMEOUT, DEFAULT_TIMEOUT)
    )
    valkey = f"{theirs:.1f} s with a 1 s timeout, {default:.0f} s by default"
    forwarded = _value(results["failover"], fault_row(CRASH, PICCOLO), FAULTS, "forwarded_seconds")
    piccolo = f"{ours:.1f} s ({forwarded:.1f} s for other clients)"
    return Row("failover for cluster clients", piccolo, valkey, _lead(ours, theirs))


def _busy_join(results: Results) -> Row:
    result, servers = results["busy-rebalancing"], ("piccolo", "redis")
    millis = [_value(result, JOIN, server, "max_ms") for server in servers]
    errors = [_value(result, JOIN, server, "errors", sum) for server in servers]
    ours, theirs = (
        f"{longest:,.0f} ms, {count:,.0f} errors"
        for longest, count in zip(millis, errors, strict=True)
    )
    rate = _value(result, JOIN, "piccolo", "per_second")
    what = f"longest request while a node joins, at {round(rate, -2):,.0f} requests/s"
    lead = _lead(*(errors if errors[0] != errors[1] else millis))
    return Row(what, ours, theirs, lead, JOIN_EVEN_PERCENT_MAX)


def _cpu(
    results: Results, title: str, section: str, workload: str, server: str = CLUSTER_PORT
) -> Row:
    ours, theirs = (_value(results[section], workload, it, "cpu_us") for it in (server, "redis"))
    what = f"CPU time of a SET, {title}"
    return Row(what, f"{ours:.1f} us", f"{theirs:.1f} us", _lead(ours, theirs))


def _memory(results: Results) -> Row:
    ours, theirs = (
        _value(results["memory"], f"{VALUE_BYTES} bytes", server, "resident_bytes")
        for server in ("piccolo", "redis")
    )
    what = f"memory for one copy of a key with a {VALUE_BYTES}-byte value"
    return Row(what, f"{ours:.0f} bytes", f"{theirs:.0f} bytes", _lead(ours, theirs))


def _round_trips(results: Results, title: str, row: str, remark: str = "") -> Row:
    """The verdict uses Piccolo's worse placement of the clients."""
    *ours, theirs = (
        _value(results["round-trips"], ROWS[row].title, server, "round_trips")
        for server in (ONE_NODE, SPREAD, VALKEY_WITHOUT_WAIT)
    )
    cells = f"{min(ours):.1f} to {max(ours):.1f}", f"{theirs:.1f}{remark}"
    return Row(f"round trips of {title}", *cells, _lead(max(ours), theirs))
