"""The mean time of operations, in units of a PING's."""

import contextlib
import itertools
import select
from collections.abc import Iterator, Mapping, Sequence

from tests.bench.deployed import clients
from tests.bench.deployed.cells import ONE_NODE, Group, Row, with_size
from tests.bench.deployed.operations import PING
from tests.bench.deployed.servers import Deployment, connect
from tests.bench.deployed.tally import mean_ms
from tests.bench.deployed.warm_up import WarmUp
from tests.bench.samples import Sample
from tests.harness.resp import encode

# More would queue in the clients' thread, and so lower every ratio.
PING_CLIENTS = 3
# Fractions of one measurement's time.
PING_FRACTION, RAMP_FRACTION = 0.3, 0.2


def measure(
    rows: Sequence[Row],
    clusters: Sequence[tuple[Group, Deployment]],
    baselines: Mapping[str, Deployment],
    warm_up_seconds: float,
    rounds: int,
    seconds: float,
) -> Iterator[Sample]:
    ours = [_Cluster(group, cluster, warm_up_seconds) for group, cluster in clusters]
    for cluster in ours:
        cluster.warm_up()
    for number, row in itertools.product(range(rounds), rows):
        subjects = [(one.name, one.measure) for one in ours if row in one.group.rows]
        subjects += [(name, _Subject(server).measure) for name, server in baselines.items()]
        for name, figures in reversed(subjects) if number % 2 else subjects:
            yield Sample(workload=row.title, server=name, figures=figures(row, number, seconds))


class _Subject:
    def __init__(self, servers: Deployment) -> None:
        self._servers = servers
        # Since the last measurement, so that those of a warm-up count too.
        self._failures = 0.0

    def measure(self, row: Row, number: int, seconds: float) -> dict[str, float]:
        ping = self._run(Row(PING, PING_CLIENTS), number, seconds * PING_FRACTION)
        with self._blocked_workers(row):
            figures = self._run(row, number, seconds)
        if not ping["per_second"]:
            raise SystemExit("no PING was answered in time: use an idle machine or more --seconds")
        figures["ping_ms"] = mean_ms(PING_CLIENTS, ping["per_second"])
        figures["round_trips"] = mean_ms(row.clients, figures["per_second"]) / figures["ping_ms"]
        figures["failures"], self._failures = self._failures, 0
        return figures

    def _run(
        self, row: Row, first: int, seconds: float, ramp: float = RAMP_FRACTION
    ) -> dict[str, float]:
        operation = row.operation.with_wait() if self._servers.needs_wait else row.operation
        addresses = self._servers.addresses_for(row.clients, first)
        figures = clients.run(operation, addresses, seconds * ramp, seconds)
        self._failures += figures["failures"]
        return figures

    @contextlib.contextmanager
    def _blocked_workers(self, row: Row) -> Iterator[None]:
        """The script takes the job that it adds, so any reply to a worker is a failure."""
        addresses = self._servers.addresses_for(row.clients if row.blocked_on else 0)
        with contextlib.ExitStack() as stack:
            workers = [stack.enter_context(connect(address)).socket for address in addresses]
            for worker in workers:
                worker.sendall(encode("BLPOP", row.blocked_on, 0))
            yield
            self._failures += len(select.select(workers, [], [], 0)[0])


class _Cluster(_Subject):
    def __init__(self, group: Group, cluster: Deployment, warm_up_seconds: float) -> None:
        super().__init__(cluster.through_one_node() if group.placement == ONE_NODE else cluster)
        self.group, self.name = group, with_size(group.placement, len(cluster.nodes))
        title = f"{group.rows[0].title} ({self.name})"
        self._warm_up = WarmUp(title, cluster, warm_up_seconds)

    def warm_up(self) -> None:
        row = self.group.rows[0]
        with self._blocked_workers(row):
            self._warm_up.run(lambda seconds: self._run(row, 0, seconds, ramp=0))

    def measure(self, row: Row, number: int, seconds: float) -> dict[str, float]:
        if self._warm_up.is_undone():
            self.warm_up()
        figures = super().measure(row, number, seconds)
        figures["led_percent"] = self._servers.led_percent()
        figures["slow_nodes"] = self._servers.slow_nodes()
        return figures
