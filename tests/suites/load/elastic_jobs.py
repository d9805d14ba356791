"""Grows three nodes to six and back, while BullMQ runs jobs under a prefix of its own. Needs root.

No key group matches that prefix, so every script spans slots. The 16 workers use the three nodes
that stay. Each job must run exactly once, and BullMQ must record it as completed.

  python3 -m tests.suites.load.elastic_jobs [--piccolo PROGRAM]
"""

import argparse
import contextlib

from tests.bench.deployed import queues
from tests.bench.deployed.servers import PASSWORD, Deployment, connect
from tests.bench.elastic import await_balance, leave
from tests.bench.subjects import ONE_SHARD
from tests.harness.nodes import Node, cluster, joining
from tests.harness.project import PICCOLO, TARGET
from tests.harness.waiting import PATIENCE, until

QUEUE = "shop:mail"
JOBS_PER_SIZE = 100


def await_jobs(workers: queues.Workers, size: str) -> None:
    before = workers.count_runs()
    print(f"{size} after {before} jobs", flush=True)
    expected = before + JOBS_PER_SIZE
    if not until(PATIENCE, lambda: workers.is_ready() and workers.count_runs() >= expected):
        raise TimeoutError(f"the queue stalls on {size}")


def require_completed(node: Node, jobs: int) -> None:
    """A job that stays active would run again once its lock expires."""
    expected = {("GET", "id"): jobs, ("ZCARD", "completed"): jobs, ("ZCARD", "failed"): 0}
    expected |= {("LLEN", "wait"): 0, ("LLEN", "active"): 0}
    reads = [(command, f"{QUEUE}:{key}") for command, key in expected]
    replies = [b"%d" % count for count in expected.values()]
    with connect((node.ip, node.port)) as client:
        if not until(PATIENCE, lambda: client.call_all(reads) == replies):
            raise RuntimeError(f"expected {expected}, but found {client.call_all(reads)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    args = parser.parse_args()
    program = queues.command("bullmq-prefix", TARGET)
    flags = [*ONE_SHARD, f"--requirepass={PASSWORD}"]
    with cluster(args.piccolo, 3, flags, has_disks=True) as first, contextlib.ExitStack() as stack:
        deployment = Deployment([(node.ip, node.port) for node in first])
        workers = stack.enter_context(queues.started("BullMQ", program, deployment, 0))
        workers.await_all()
        with workers.busy():
            await_jobs(workers, "three nodes")
            added = [stack.enter_context(joining(first[0], name, has_disk=True)) for name in "xyz"]
            await_balance([*first, *added])
            await_jobs(workers, "six nodes")
            leave(first, added)
            await_jobs(workers, "three nodes again")
        require_completed(first[0], workers.count_runs())
        workers.require_each_job_ran_once()
        print(f"each of {workers.count_runs()} jobs has run once")


if __name__ == "__main__":
    main()
