"""Runs the archives of `python3 -m deploy.release`, unpacked outside the checkout.

  native   `piccolo dev` serves RESP and REST on this machine
  x86_64   three nodes on glibc 2.28 pass `loadgen verify`, and one's directory alone has every key
  aarch64  the same, but an aarch64 node under qemu writes that directory

The last two need an x86-64 machine and `tests/setup --full`.

  python3 -m tests.suites.packaging.archives [--archives target/dist] PART...
"""

import argparse
import contextlib
import http.client
import platform
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.harness.nodes import PORT_FLAGS, Node, Redis, Server, Word, running, settle, supervised
from tests.harness.ports import reserved_ports, reserved_range
from tests.harness.project import TARGET, VERSION
from tests.harness.resp import Reply
from tests.harness.waiting import PATIENCE, until

# Results that depend on the compiler, its runtime or the processor.
SCRIPTS: dict[str, Reply] = {
    # Errors of Luau's interpreter and of its compiler are C++ exceptions.
    "return select(2, pcall(error, 'raised', 0))": b"raised",
    "return tostring((pcall(redis.call, 'nosuch')))": b"false",
    "return type((loadstring('return +')))": b"nil",
    "return 1 / 3 .. ''": b"0.33333333333333",
    "return tonumber('1') % 0.1 .. ''": b"0",
    "return ('%d %x'):format(2^63, 2^64)": b"-9223372036854775808 0",
}
# For each type, the command that writes a key and the one that reads it.
TYPES = {
    "string": ("SET {0} {0} EX 86400", "GET {0}"),
    "hash": ("HSET {0} field {0}", "HGETALL {0}"),
    "list": ("RPUSH {0} -1 {0}", "LRANGE {0} 0 -1"),
    "set": ("SADD {0} {0}", "SMEMBERS {0}"),
    "zset": ("ZADD {0} -0.1 {0} inf last", "ZRANGE {0} 0 -1 WITHSCORES"),
    "stream": ("XADD {0} * field {0}", "XRANGE {0} - +"),
}
KEYS_PER_TYPE = 500
BATCH_COMMANDS = 100


def unpack(archives: Path, arch: str, work: Path) -> Path:
    """Returns the folder of the programs."""
    name = f"piccolo-{VERSION}-linux-{arch}"
    subprocess.run(["tar", "-xf", archives / f"{name}.tar.gz", "-C", work], check=True)
    return work / name / "bin"


def on_old_glibc(program: Path, arch: str) -> list[Word]:
    root = TARGET / f"tools/glibc-{arch}/{arch}-conda-linux-gnu/sysroot"
    assert root.exists(), f"{root} is missing: run tests/setup --full"
    if arch == "aarch64":
        # The default processor has pointer authentication, which is slow to emulate.
        return ["qemu-aarch64", "-cpu", "neoverse-n1", "-L", root, program]
    return [root / "lib64/ld-2.28.so", "--library-path", root / "lib64", program]


def call_all(server: Server, commands: Sequence[Sequence[object]]) -> list[Reply]:
    replies = []
    with contextlib.closing(server.connect()) as client:
        for start in range(0, len(commands), BATCH_COMMANDS):
            replies += client.call_all(commands[start : start + BATCH_COMMANDS])
    return replies


def check_scripts(server: Server) -> None:
    replies = call_all(server, [("EVAL", script, 0) for script in SCRIPTS])
    assert replies == list(SCRIPTS.values()), replies


def rest_value(port: int, key: str) -> bytes | None:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    with contextlib.closing(connection), contextlib.suppress(ConnectionError):
        connection.request("GET", f"/v1/kv/{key}")
        return connection.getresponse().read()
    return None


def check_dev(programs: Path, work: Path) -> None:
    with reserved_range(30) as base, reserved_ports(1) as [rest]:
        command: list[Word] = ["env", "-i", "-C", work, programs / "piccolo", "dev"]
        command += [f"--base-port={base}", f"--rest-port={rest}"]
        with running(Redis("dev", command, base, work)) as dev, contextlib.ExitStack() as stack:
            stack.callback(dev.stop)
            client = stack.enter_context(contextlib.closing(dev.connect()))
            client.call_patiently("SET", "city", "Turin")
            assert until(PATIENCE, lambda: rest_value(rest, "city") == b"Turin"), "no REST reply"
            check_scripts(dev)
    print("dev serves RESP and REST", flush=True)


def contents(node: Node) -> dict[str, tuple[Reply, Reply]]:
    """The value and the expiry time of every key."""
    with contextlib.closing(node.connect()) as client:
        names = client.call_patiently("KEYS", "*")
    assert isinstance(names, list), names
    keys = list(map(text, names))
    types = map(text, call_all(node, [("TYPE", key) for key in keys]))
    reads = [TYPES[kind][1].format(key).split() for key, kind in zip(keys, types, strict=True)]
    times = call_all(node, [("PEXPIRETIME", key) for key in keys])
    return dict(zip(keys, zip(call_all(node, reads), times, strict=True), strict=True))


def text(reply: Reply) -> str:
    assert isinstance(reply, bytes), reply
    return reply.decode()


def check_cluster(archives: Path, arch: str, work: Path) -> None:
    programs = unpack(archives, "x86_64", work)
    piccolo = on_old_glibc(programs / "piccolo", "x86_64")
    tested = on_old_glibc(unpack(archives, arch, work) / "piccolo", arch)
    with contextlib.ExitStack() as stack:
        nodes: list[Node] = []
        for number, program in enumerate([piccolo, piccolo, tested]):
            flags = ["serve", "--shards=1", "--pin=off", f"--data-dir={work}/data{number}"]
            ports = stack.enter_context(reserved_ports(len(PORT_FLAGS)))
            node = Node(f"n{number}", [*program, *flags], ports, work)
            node.start(nodes[0] if nodes else None)
            nodes.append(stack.enter_context(supervised(node)))
        settle(nodes)
        first, second, last = nodes

        check_scripts(last)
        for kind, (write, _) in TYPES.items():
            call_all(last, [write.format(f"{kind}:{it}").split() for it in range(KEYS_PER_TYPE)])
        verify = [*on_old_glibc(programs / "loadgen", "x86_64"), "verify", "-c6", "--duration=20s"]
        verify += ["--model=register,counter,queue,transfer"]
        subprocess.run([*verify, *(f"127.0.0.1:{node.port}" for node in nodes)], check=True)
        expected = contents(first)
        assert len(expected) >= len(TYPES) * KEYS_PER_TYPE
        assert contents(last) == expected, "the nodes return different data"

        # A running member would send the restarted node whatever it cannot read from its disk.
        first.kill()
        second.kill()
        last.stop()
        last.command[: len(tested)] = piccolo
        last.start(first)
        recover = [*piccolo, "recover", "--yes", f"--admin=127.0.0.1:{last.ports['admin']}"]

        def is_recovered() -> bool:
            subprocess.run(recover, capture_output=True, check=False)
            return last.is_ready()

        assert until(PATIENCE, is_recovered, 1), "the last node does not serve alone"
        assert contents(last) == expected, "the directory has other data"
    print(f"the {arch} node's directory has all {len(expected)} keys on x86-64", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--archives", type=Path, default=TARGET / "dist")
    parser.add_argument("parts", nargs="+", choices=["native", "x86_64", "aarch64"])
    options = parser.parse_args()
    subprocess.run(["sha256sum", "--check", "SHA256SUMS"], cwd=options.archives, check=True)
    for part in options.parts:
        with tempfile.TemporaryDirectory() as folder:
            work = Path(folder)
            if part == "native":
                check_dev(unpack(options.archives, platform.machine(), work), work)
            else:
                check_cluster(options.archives, part, work)


if __name__ == "__main__":
    main()
