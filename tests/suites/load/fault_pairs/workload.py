"""The clients: a `loadgen verify` for each pair, and keys that stay unchanged during a pair."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

from tests.harness.resp import Reply
from tests.suites.load.fault_pairs.cluster import LEAVER, PASSWORD, Cluster, Machine, require
from tests.suites.loadgen.program import ALL_MODELS, finish, verifying

# A value needs a packet of the full size.
VALUE_BYTES = 1500
# Each node's share exceeds the lowest `maxmemory`.
STORED_KEYS = [f"s:{number}" for number in range(3000)]
VERIFIED_KEYS = 100


@contextlib.contextmanager
def verified_load(cluster: Cluster, kilobits: int, seed: int) -> Iterator[dict[str, Any]]:
    """When the block ends, the result gets loadgen's findings, and its `exit_code`."""
    targets = [f"rediss://{it.ip}:{it.port}" for it in cluster.members() if it.name != LEAVER]
    flags = [ALL_MODELS, f"-c{2 * len(targets)}", f"--keys={VERIFIED_KEYS}", f"--seed={seed}"]
    flags += [f"--value-size={VALUE_BYTES}", f"--tls-ca={cluster.folder}/ca.crt", "--live=never"]
    flags += ["--user=verify", f"--password={PASSWORD}", "--strict-unknown"]
    # The clients have no rate limit of their own. Packets between nodes bypass this queue.
    cluster.clients.run(f"tc qdisc add dev switch root tbf rate {kilobits}kbit burst 32k limit 1m")
    result: dict[str, Any] = {}
    with cluster.clients.entered(), verifying(*targets, *flags) as process:
        require("loadgen's first writes", lambda: len(_verified_keys(cluster)) > VERIFIED_KEYS)
        yield result
        cluster.clients.run("tc qdisc delete dev switch root")
        try:
            code, findings = finish(process)
        except json.JSONDecodeError:
            raise ChildProcessError(f"loadgen has exited with {process.returncode}") from None
        result.update(findings, exit_code=code)

    def are_deleted() -> bool:
        if keys := _verified_keys(cluster):
            cluster.contact().call("DEL", *keys)
        return not keys

    require("the deletion of loadgen's keys", are_deleted)


class StoredKeys:
    """They reveal the loss of older writes, which loadgen would have overwritten."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._version = cluster, 0
        self.overwrite()

    def overwrite(self) -> None:
        """Writes a share through each node."""
        self._version += 1
        members = self._cluster.members()
        for number, node in enumerate(members):
            self._write(node, STORED_KEYS[number :: len(members)])

    def count_wrong(self) -> int:
        with contextlib.closing(self._cluster.contact().connect()) as client:
            values = client.call_patiently("MGET", *STORED_KEYS)
        assert isinstance(values, list)
        return sum(it != self._value(key) for key, it in zip(STORED_KEYS, values, strict=True))

    def _write(self, node: Machine, keys: list[str]) -> None:
        words = [word for key in keys for word in (key, self._value(key))]
        require(f"writes through {node.name}", lambda: node.call("MSET", *words))

    def _value(self, key: str) -> bytes:
        return f"{key} {self._version}".encode().ljust(VALUE_BYTES)


def _verified_keys(cluster: Cluster) -> list[Reply]:
    keys = cluster.contact().call("KEYS", "verify:*")
    assert isinstance(keys, list)
    return keys
