"""The workloads on three nodes. `loadgen/tests` checks their details on redis-server."""

import json
import shlex

import pytest

from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.system.loadgen.program import loadgen


@pytest.fixture(scope="module")
def node():
    with cluster(PICCOLO, 3, ["--shards=1", "--pin=off"]) as nodes:
        yield nodes[0]


@pytest.mark.parametrize(
    ("scheme", "port"), [("resp", "client"), ("resp+cluster", "cluster-client")]
)
def test_every_workload_runs_through_either_port(node, scheme, port):
    flags = [f"{scheme}://127.0.0.1:{node.ports[port]}", f"--key-prefix={port}:", "-c2", "-P50"]
    for line, operation, count in [
        ("load -r 50 --db 2 --command 'XADD __key__ * f __data__'", "xadd", 50),
        ("run -r 50 --db 2 -n 60 --command 'XREAD STREAMS __key__ 0'", "xread", 60),
        ("load -r 50 --workload c", "insert", 50),
        ("run -r 50 --workload c -n 60", "read", 60),
        ("run -r 4 --workload queue --rate 1k -n 50", "end-to-end", 50),
        ("run --workload pubsub --consumers 6 --rate 1k -n 50", "end-to-end", 300),
    ]:
        done = loadgen(*shlex.split(line), *flags, "--format=json")
        assert done.returncode == 0, f"{line}: {done.stderr}"
        report = json.loads(done.stdout)
        row = report["by_operation"][-1]
        assert (row["operation"], row["count"], report["misses"]) == (operation, count, 0)
