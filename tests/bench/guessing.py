"""CPU and bytes between nodes of generated scripts, with guessed replies over those without.

Only release 0.7.0 has a flag that makes real nodes run scripts call by call, so it is the baseline.
Each script runs three times in both clusters, over different numbers of jobs, and its sums count.
Fails if a ratio is too high, or if replies or keys differ. The scripts consist of the parts in
guessing.lua.

  python3 -m tests.bench.guessing [--released PROGRAM] [NUMBER ...]
"""

import argparse
import contextlib
import random
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from tests.harness import goals
from tests.harness.nodes import UNPACED, Node, cluster
from tests.harness.project import PICCOLO, TARGET
from tests.harness.resp import Client, Refused
from tests.harness.usage import cpu_s

_, PRELUDE, SETUP, STATE, *LOOPS = Path(__file__).with_suffix(".lua").read_text().split("\n\n")
FLAGS = ["--shards=1", "--pin=off", "--leader-placement=spread", UNPACED]
NODES = 5
SCRIPTS = 300
RUNS = 3
JOB_COUNTS = [0, 3, 10, 40, 100, 200]
RATIO_MAX = 3
# Below this, the CPU of idle nodes hides that of a script.
JUDGED_CPU_SECONDS_MIN = 0.1
# Traffic of idle nodes can exceed that of a short script. So a script with a higher ratio is
# measured this often, and the fewest bytes of each cluster count.
DOUBTFUL_RATIO, MEASUREMENTS_MAX = 2, 3
# A script that stays in one node sends nothing. This is about one round trip in each run.
BYTES_MIN = 1000
# A commit goes on after its reply, until the links have been silent this long.
QUIET_SECONDS = 0.005


@dataclass
class Script:
    number: int
    loops: list[str]
    # The declared keys with their number, and the prefix of all keys.
    keys: list[object]
    # For each run, the number of jobs and that of the odd one.
    runs: list[tuple[int, int]]

    def __str__(self) -> str:
        names = [it.split("\n")[0].removeprefix("-- ") for it in self.loops]
        return f"script {self.number} ({'; '.join(names)}; jobs {[it for it, _ in self.runs]})"


@dataclass
class Outcome:
    replies_and_states: list[object] = field(default_factory=list)
    cpu_seconds: float = 0
    bytes: int = 0


def generate(number: int) -> Script:
    """The first scripts have one loop each, and the later ones up to three."""
    rng, prefix = random.Random(number), f"p{number % 7}:"
    loops = LOOPS[number : number + 1] or rng.choices(LOOPS, k=1 + number % 3)
    declared = rng.choice([[], [f"{prefix}list", f"{prefix}total"]])
    runs = [(count, rng.randint(1, 1 + count // 4)) for count in rng.choices(JOB_COUNTS, k=RUNS)]
    return Script(number, loops, [len(declared), *declared, prefix], runs)


def peer_bytes(nodes: Sequence[Node]) -> int:
    """Asks the kernel. The nodes' metrics are so late that idle traffic would hide a script's."""
    ports = " or ".join(f"sport = :{node.ports['peer']}" for node in nodes)
    command, last = ["ss", "-Htin", "state", "established", ports], None
    while True:
        sockets = subprocess.check_output(command, text=True)
        total = sum(map(int, re.findall(r"bytes_(?:sent|received):(\d+)", sockets)))
        if total == last:
            return total
        last = total
        time.sleep(QUIET_SECONDS)


def evaluate(client: Client, body: str, *arguments: object) -> object:
    try:
        return client.call("EVAL", f"{PRELUDE}\n{body}\nreturn result", *arguments)
    except Refused as error:
        return str(error)


def measure(nodes: Sequence[Node], script: Script, repetition: int) -> Outcome:
    """Each repetition has another text, of which the nodes have learned nothing."""
    outcome = Outcome()
    body = "".join(f"do\n{it}\nend\n" for it in script.loops) + f"-- {script.number} {repetition}"
    with contextlib.closing(nodes[script.number % NODES].connect()) as client:
        for run in script.runs:
            arguments = [*script.keys, *run]
            if (reply := evaluate(client, SETUP, *arguments, body)) != b"0":
                raise RuntimeError(f"the setup of {script} has failed: {reply!r}")
            bytes_before, cpu_before = peer_bytes(nodes), cpu_s(nodes)
            reply = evaluate(client, body, *arguments)
            outcome.bytes += peer_bytes(nodes) - bytes_before
            outcome.cpu_seconds += cpu_s(nodes) - cpu_before
            outcome.replies_and_states += [reply, evaluate(client, STATE, *arguments, body)]
    outcome.bytes = max(outcome.bytes, BYTES_MIN)
    return outcome


def compare(clusters: Sequence[Sequence[Node]], script: Script) -> list[Outcome]:
    """The outcomes with guesses and without."""
    with ThreadPoolExecutor() as threads:
        first = list(threads.map(measure, clusters, [script] * 2, [0] * 2))
        is_doubtful = first[0].bytes > DOUBTFUL_RATIO * first[1].bytes
        for repetition in range(1, MEASUREMENTS_MAX if is_doubtful else 1):
            again = threads.map(measure, clusters, [script] * 2, [repetition] * 2)
            for outcome, other in zip(first, again, strict=True):
                outcome.bytes = min(outcome.bytes, other.bytes)
    return first


def judge(what: str, ratios: list[tuple[float, str]]) -> bool:
    ratios.sort(reverse=True)
    for ratio, script in ratios[:3]:
        print(f"       {ratio:.2f} {script}")
    worst = ratios[0][0] if ratios else 0
    goals.at_most(f"{what}, the worst ratio of {len(ratios)} scripts", worst, RATIO_MAX)
    return worst <= RATIO_MAX


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--piccolo", default=PICCOLO)
    parser.add_argument(
        "--released",
        default=str(TARGET / "released/27d0340c9/piccolo"),
        help="the piccolo of release 0.7.0; by default the one that `tests/run upgrade` has built",
    )
    parser.add_argument("numbers", type=int, nargs="*", metavar="NUMBER", help="all by default")
    args = parser.parse_args()
    cpu_ratios, byte_ratios, different = [], [], []
    with (
        cluster(args.piccolo, NODES, FLAGS) as guessing_nodes,
        cluster(args.released, NODES, [*FLAGS, "--compatible-with=0.5.0"]) as waiting_nodes,
    ):
        for script in map(generate, args.numbers or range(SCRIPTS)):
            guessing, waiting = compare((guessing_nodes, waiting_nodes), script)
            byte_ratios.append((guessing.bytes / waiting.bytes, f"{script}, {guessing.bytes} B"))
            if max(guessing.cpu_seconds, waiting.cpu_seconds) > JUDGED_CPU_SECONDS_MIN:
                cpu_ratios.append((guessing.cpu_seconds / waiting.cpu_seconds, str(script)))
            if guessing.replies_and_states != waiting.replies_and_states:
                different.append(script.number)
                print(script, guessing, waiting, sep="\n")
    goals.holds(f"scripts with different results: {different}", not different)
    if not all([judge("CPU", cpu_ratios), judge("bytes", byte_ratios), not different]):
        sys.exit("replay a script with: python3 -m tests.bench.guessing NUMBER")


if __name__ == "__main__":
    main()
