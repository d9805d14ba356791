"""Time and peak memory of `piccolo backup` and `piccolo restore` at two sizes of data."""

import argparse
import contextlib
import random
import subprocess
import tempfile
from pathlib import Path

from tests.harness.checks import Checks
from tests.harness.nodes import cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Client
from tests.harness.s3 import BUCKET, S3, s3_server

MEMORY_MIB_MAX = 200
# By how much the time per byte may grow with the size.
SLOWDOWN_MAX = 1.5
KEYS_PER_MEGABYTE = 1000


def fill(client: Client, megabytes: int) -> None:
    """Random values do not compress, which is the worst case for a transfer."""
    values = random.Random(0)
    for batch in range(megabytes):
        keys = (f"{batch}:{at}" for at in range(KEYS_PER_MEGABYTE))
        client.call_all([("SET", key, values.randbytes(1000)) for key in keys])


def timed(words: list[str], s3: S3, folder: Path) -> tuple[float, float]:
    """Seconds and MiB. A backup's standard output is the next restore's standard input."""
    command = ["/usr/bin/time", "-f", "%e %M", "-o", str(folder / "time"), str(PICCOLO), *words]
    output = folder / words[0]
    with output.open("wb") as stdout, (folder / "backup").open("rb") as stdin:
        subprocess.run(command, stdin=stdin, stdout=stdout, env=s3.environment(), check=True)
    seconds, kib = map(float, (folder / "time").read_text().split())
    return seconds, kib / 1024


def measure(megabytes: int, s3: S3, checks: Checks) -> dict[str, float]:
    """Seconds per megabyte, by command and location."""
    times = {}
    with (
        cluster(PICCOLO, 1) as [node],
        contextlib.closing(node.connect()) as client,
        tempfile.TemporaryDirectory() as folder,
    ):
        fill(client, megabytes)
        count = client.call("DBSIZE")
        locations = {"directory": f"{folder}/", "pipe": "-", "S3": f"s3://{BUCKET}/"}
        for kind, location in locations.items():
            for verb, flag in (("backup", "--from"), ("restore", "--to")):
                if verb == "restore":
                    client.call("FLUSHALL")
                words = [verb, location, flag, f"127.0.0.1:{node.port}"]
                seconds, mib = timed(words, s3, Path(folder))
                what = f"{verb}, {kind}"
                checks.at_most(f"{what}, {megabytes} MB in {seconds} s: MiB", mib, MEMORY_MIB_MAX)
                times[what] = seconds / megabytes
            checks.holds("all keys are restored", client.call("DBSIZE") == count)
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs=2, default=[100, 1000])
    sizes, checks = parser.parse_args().megabytes, Checks()
    with s3_server() as s3:
        # A new SeaweedFS delays its second write by about 15 s.
        s3.request("PUT", "/warm", b"yes")
        small, large = (measure(size, s3, checks) for size in sizes)
    for what, seconds in small.items():
        checks.at_most(f"{what}: growth of the time per byte", large[what] / seconds, SLOWDOWN_MAX)
    checks.end()


if __name__ == "__main__":
    main()
