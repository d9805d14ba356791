"""Loads of mostly reads with `local-reads` on and off. Each node has one client, in its zone."""

import contextlib
import dataclasses
import random
import signal
import statistics
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence

from tests.bench.deployed import clients, servers
from tests.bench.deployed.local_read_results import IN_ZONES, KILLED, OFF, ON, PAUSED, PRIMARY
from tests.bench.deployed.mixes import GET, MIXES, SET, SINGLE_SLOT_DATABASE, VALUE, Mix
from tests.bench.deployed.network import ZONES, Network, delayed_network
from tests.bench.deployed.operations import PING, Operation
from tests.bench.deployed.servers import Deployment, connect
from tests.bench.deployed.tally import Tally
from tests.bench.samples import Sample
from tests.harness.nodes import Node, settle
from tests.harness.resp import Refused, encode
from tests.harness.waiting import PATIENCE, until

Tallies = Sequence[Mapping[str, Tally]]

# The round trip between zones, divided by that within one.
ZONE_FACTOR = 10
PIPELINE = 500
# Fractions of one measurement's time.
PING_FRACTION, RAMP_FRACTION = 0.2, 0.1
WARM_UP_SECONDS = 0.3
FAULT_ROUNDS_MAX = 2
# Covers a lease, and the failover of the slots that the victim leads.
FAULT_SECONDS = 3
FAULT_KEYS_MAX = 5000
# More than a node can have without permits from both other nodes.
VICTIM_LOCAL_PERCENT_MIN = 90


@dataclasses.dataclass(frozen=True)
class Options:
    piccolo: str
    valkey: str
    shards: int
    round_trip_us: int
    keys: int
    rounds: int
    seconds: float


def measure(options: Options) -> Iterator[Sample]:
    with _cluster(ZONES, options) as cluster:
        cluster.fill(SINGLE_SLOT_DATABASE)
        with servers.valkey([options.valkey], cluster.network.servers[:1]) as primary:
            valkey = _Subject(primary, cluster.network, options)
            valkey.fill(0)
            for setting in _settings(options.rounds):
                cluster.switch(setting)
                for mix in MIXES:
                    yield Sample(workload=mix.title, server=setting, figures=cluster.uniform(mix))
                yield Sample(workload=IN_ZONES[ZONES], server=setting, figures=cluster.in_zones())
                if setting == ON:
                    figures = valkey.in_zones()
                    yield Sample(workload=IN_ZONES[ZONES], server=PRIMARY, figures=figures)
        cluster.switch(ON)
        for number, fault in enumerate([PAUSED, KILLED] * min(options.rounds, FAULT_ROUNDS_MAX)):
            yield Sample(workload=fault, server=ON, figures=cluster.fail(number % ZONES, fault))
    with _cluster(2 * ZONES, options) as cluster:
        for setting in _settings(options.rounds):
            cluster.switch(setting)
            yield Sample(workload=IN_ZONES[2 * ZONES], server=setting, figures=cluster.in_zones())


def _settings(rounds: int) -> Iterator[str]:
    for number in range(rounds):
        yield from (ON, OFF) if number % 2 else (OFF, ON)


@contextlib.contextmanager
def _cluster(nodes: int, options: Options) -> Iterator["_Cluster"]:
    with delayed_network(nodes, options.round_trip_us, clients=ZONES) as network:
        program, flags = [options.piccolo], servers.UNPACED
        launcher = servers.piccolo(
            program, network.servers, options.shards, flags=flags, has_zones=True
        )
        with launcher as [deployment]:
            cluster = _Cluster(deployment, network, options)
            cluster.fill(0)
            yield cluster


class _Subject:
    def __init__(self, deployment: Deployment, network: Network, options: Options) -> None:
        self.network, self._deployment, self._options = network, deployment, options
        self._keys = [b"key:%012d" % number for number in range(options.keys)]
        # Since the last measurement, so that those of a warm-up count too.
        self._failures = 0.0

    def fill(self, database: int) -> None:
        """Uses all nodes in turn, so that the leaders do not gather."""
        with contextlib.ExitStack() as stack:
            writers = [stack.enter_context(connect(one)) for one in self._deployment.addresses]
            for number, at in enumerate(range(0, len(self._keys), PIPELINE)):
                writes = [("SET", key, VALUE) for key in self._keys[at : at + PIPELINE]]
                writers[number % len(writers)].call_all([("SELECT", database), *writes])

    def uniform(self, mix: Mix) -> dict[str, float]:
        """With the same delay between all hosts."""
        self.network.set_round_trips(self._options.round_trip_us, self._options.round_trip_us)
        pings = self._run(self._plans(lambda: PING), self._options.seconds * PING_FRACTION)
        tallies, _, figures = self._measure(mix, self._options.seconds)
        figures["ping_ms"] = _mean_ms(pings, PING.title)
        return figures | {"round_trips": _mean_ms(tallies, mix.read) / figures["ping_ms"]}

    def in_zones(self) -> dict[str, float]:
        between_us = self._options.round_trip_us
        self.network.set_round_trips(between_us // ZONE_FACTOR, between_us)
        # Longer, because the bytes depend on the rare writes.
        tallies, added, figures = self._measure(Mix(GET), 2 * self._options.seconds)
        operations = sum(tally.total for client in tallies for tally in client.values())
        return figures | {
            "get_ms": _mean_ms(tallies, GET),
            "bytes": added["network_bytes"] / operations,
            "reported_bytes": added["cross_zone_sent_bytes"] / operations,
        }

    def _measure(self, mix: Mix, seconds: float) -> tuple[Tallies, Counter[str], dict[str, float]]:
        """Also returns the increase of the counters, and the figures that all loads have."""
        plans, nodes = self._plans(mix.generator(self._keys), mix.database), self._deployment.nodes
        self._run(plans, seconds * RAMP_FRACTION)
        before, bytes_before = _counters(nodes), self.network.cross_zone_bytes()
        tallies = self._run(plans, seconds)
        added = Counter(network_bytes=self.network.cross_zone_bytes() - bytes_before)
        added += _counters(nodes) - before
        figures = {"set_ms": _mean_ms(tallies, SET), "failures": self._take_failures()}
        if nodes:
            figures["local_percent"] = _local_percent(added)
            figures["suspensions"] = added["read_permit_suspensions"]
            figures["slow_nodes"] = self._deployment.slow_nodes()
        return tallies, added, figures

    def _plans(self, generator: Callable[[], Operation], database: int = 0) -> list[clients.Plan]:
        hosts = {host.zone: host for host in self.network.clients}
        addresses = self._deployment.addresses_for(len(self.network.servers))
        return [
            clients.Plan(address, generator, hosts[server.zone], database)
            for address, server in zip(addresses, self.network.servers, strict=True)
        ]

    def _run(self, plans: Sequence[clients.Plan], seconds: float) -> Tallies:
        tallies = clients.run_plans(plans, seconds)
        self._failures += sum(it.figures()["failures"] for one in tallies for it in one.values())
        return tallies

    def _take_failures(self) -> float:
        failures, self._failures = self._failures, 0
        return failures


class _Cluster(_Subject):
    def switch(self, setting: str) -> None:
        """Returns once every node acts on the setting."""
        with connect(self._deployment.addresses[0]) as client:
            client.call("CONFIG", "SET", "local-reads", "yes" if setting == ON else "no")

        def has_switched() -> bool:
            return {added["follower_reads"] > 0 for added in self._warm_up()} == {setting == ON}

        if not until(PATIENCE, has_switched):
            raise SystemExit(f"local reads are not {setting} after {PATIENCE} s")
        self._warm_up()

    def fail(self, number: int, fault: str) -> dict[str, float]:
        """Times the writes in slots that the node only follows, while it holds their permits."""
        nodes = self._deployment.nodes
        victim, percents = nodes[number], []
        settle(nodes)

        def has_permits() -> bool:
            percents.append(_local_percent(self._warm_up()[number]))
            return percents[-1] >= VICTIM_LOCAL_PERCENT_MIN

        if not until(PATIENCE, has_permits):
            raise SystemExit(f"{victim.name} has too few permits: use an idle machine")
        keys = random.sample(self._keys, min(len(self._keys), FAULT_KEYS_MAX))
        plans = self._plans(Mix(GET).generator(list(_followed(victim, keys))))
        del plans[number]
        victim.process.send_signal(signal.SIGSTOP if fault == PAUSED else signal.SIGKILL)
        tallies = self._run(plans, FAULT_SECONDS)
        if fault == PAUSED:
            victim.process.send_signal(signal.SIGCONT)
        else:
            victim.process.wait()
            victim.start(nodes[number - 1])
        return {
            "longest_seconds": max(client[SET].longest_seconds for client in tallies),
            "victim_percent": percents[-1],
            "failures": self._take_failures(),
        }

    def _warm_up(self) -> list[Counter[str]]:
        """Returns the increase of each node's counters."""
        before = {node: _counters([node]) for node in self._deployment.nodes}
        self._run(self._plans(Mix(GET).generator(self._keys)), WARM_UP_SECONDS)
        return [_counters([node]) - old for node, old in before.items()]


def _followed(node: Node, keys: Sequence[bytes]) -> Iterator[bytes]:
    """The keys that the node's cluster port redirects."""
    with connect((node.ip, node.ports["cluster-client"])) as client:
        client.socket.sendall(b"".join(encode("EXISTS", key) for key in keys))
        for key in keys:
            try:
                client.reply()
            except Refused:
                yield key


def _counters(nodes: Sequence[Node]) -> Counter[str]:
    """Summed over the nodes, and named without prefix and suffix."""
    sums: Counter[str] = Counter()
    for node in nodes:
        for name, value in node.metrics().items():
            if name.endswith("_total"):
                sums[name.removeprefix("piccolo_").removesuffix("_total")] += int(value)
    return sums


def _local_percent(added: Counter[str]) -> float:
    return 100 * (added["reads"] - added["forwarded_reads"]) / max(added["reads"], 1)


def _mean_ms(tallies: Tallies, title: str) -> float:
    """Each client has the same weight, although one near the leader sends more."""
    return statistics.fmean(client[title].mean_success_ms() for client in tallies)
