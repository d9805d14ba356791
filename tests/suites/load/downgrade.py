"""Upgrades three nodes with --compatible-with, and returns each to the release on its directory.

loadgen verifies registers, counters and transfers throughout. Users and settings change while all
nodes are upgraded. In the end, the nodes are upgraded without the flag. A cache is upgraded and
downgraded too.

  python3 -m tests.suites.load.downgrade RELEASED_PICCOLO VERSION
"""

import argparse
import contextlib
import signal
import subprocess
from collections.abc import Sequence

from tests.harness.checks import Checks
from tests.harness.nodes import Node, Word, cluster, settle
from tests.harness.project import LOADGEN, PICCOLO
from tests.harness.resp import Refused
from tests.harness.waiting import PATIENCE, until
from tests.suites.load import new_types

NOTICE = "--compatible-with keeps new features off"


def call(node: Node, line: str) -> str:
    with contextlib.closing(node.connect()) as client:
        try:
            return str(client.call(*line.split()))
        except Refused as error:
            return f"refused: {error}"


def admin(node: Node, *words: str) -> str:
    environment = {"PICCOLO_ADMIN": f"127.0.0.1:{node.ports['admin']}"}
    command = [str(PICCOLO), *words]
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True).stdout


def restart(nodes: Sequence[Node], at: int, program: Sequence[Word], crashes: bool = False) -> None:
    """`program` replaces the words before `serve`."""
    node = nodes[at]
    if crashes:
        node.kill()
    else:
        node.stop()
    node.command[: node.command.index("serve")] = program
    node.start(nodes[at - 1])
    settle(nodes)


def upgrade_and_return(nodes: Sequence[Node], released: str, version: str, checks: Checks) -> None:
    first, acl_file = nodes[0], nodes[0].folder / "users.acl"
    acl_file.write_text("user default on nopass ~* &* +@all\n")
    first.command.append(f"--aclfile={acl_file}")
    variables = ["env", f"PICCOLO_COMPATIBLE_WITH={version}"]
    for at, node in enumerate(nodes):
        watches = f"PICCOLO_ACLFILE_WATCH={str(node is first).lower()}"
        restart(nodes, at, [*variables, watches, f"PICCOLO_WORKER=w{at}", PICCOLO])
    notice = f"{NOTICE} ({version} on n0, n1, n2)"
    checks.holds("status shows the flag", until(PATIENCE, lambda: notice in admin(first, "status")))
    new_types.create(nodes)
    acl_file.write_text(acl_file.read_text() + "user shop on >secret ~shop:* +get\n")
    checks.holds("a user is added", until(PATIENCE, lambda: "shop" in call(nodes[1], "ACL USERS")))
    admin(first, "config", "set", "slowlog-max-len", "77")
    first.command.pop()
    for at in range(len(nodes)):
        restart(nodes, at, [released], crashes=at == 1)
    new_types.check_intact(nodes, checks)
    for node in nodes:
        checks.holds(f"{node.name} has the user", "shop" in call(node, "ACL USERS"))
        setting = call(node, "CONFIG GET slowlog-max-len")
        checks.holds(f"{node.name} has the setting", "77" in setting)


def check_cache(released: str, version: str, checks: Checks) -> None:
    with cluster(released, 3, ["--shards=1", "--cache", "--max-memory=64m"]) as nodes:
        upgraded = ["env", f"PICCOLO_COMPATIBLE_WITH={version}", str(PICCOLO)]
        for step, program in (("upgrade", upgraded), ("downgrade", [released])):
            for at, node in enumerate(nodes):
                restart(nodes, at, program)
                call(node, f"SET key {step}{at}")
                is_read = all(f"{step}{at}" in call(it, "GET key") for it in nodes)
                checks.holds(f"the cache serves after the {step} of {node.name}", is_read)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("released")
    parser.add_argument("version")
    args, checks = parser.parse_args(), Checks()
    with cluster(args.released, 3, ["--shards=1"], has_disks=True) as nodes:
        verify = [str(LOADGEN), "verify", *(f"127.0.0.1:{node.port}" for node in nodes), "-c3"]
        verify += ["--model=register,counter,transfer", "--duration=3600s"]
        with subprocess.Popen(verify) as load:
            try:
                upgrade_and_return(nodes, args.released, args.version, checks)
                checks.holds("the load has run throughout", load.poll() is None)
            finally:
                load.send_signal(signal.SIGINT)
        checks.holds("loadgen finds no violation", load.returncode == 0)
        for at in range(len(nodes)):
            restart(nodes, at, [PICCOLO])
        is_gone = until(PATIENCE, lambda: NOTICE not in admin(nodes[0], "status"))
        checks.holds("status shows no flag", is_gone)
        logs = "".join(node.log.read_text() for node in nodes)
        checks.holds("nothing is lost", "DATA LOST" not in logs and "cannot be read" not in logs)
    check_cache(args.released, args.version, checks)
    checks.end()


if __name__ == "__main__":
    main()
