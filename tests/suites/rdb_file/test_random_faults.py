"""Random kills, stops, saves, endless scripts and full disks under writers, with `appendonly yes`.

The simulator cannot reach these paths, because they are in the threads of a real node. A seed
chooses the settings and the faults, but not the timing. `PICCOLO_SEEDS=N` runs N seeds.
"""

import contextlib
import os
import shutil
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from random import Random
from threading import Event
from typing import Any

import pytest

from tests.harness.preload import Preload
from tests.harness.redis_directory import OURS, VALKEY, NotStarted, Server, ask_file, running
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE, until

WRITERS = 3
ROUNDS_MIN, ROUNDS_MAX = 8, 80
FSYNCS_PER_SAVE = 6
ENDS = ["kill", "kill in a save", "SIGTERM", "SIGTERM and kill", "SHUTDOWN NOSAVE"]
SET_BOTH = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('SET', KEYS[2], ARGV[1])"
ENDLESS = "redis.call('SET', KEYS[1], 1) while true do end"
# A write with one of these errors has changed nothing.
REFUSALS = {"BUSY", "EXECABORT", "MISCONF"}
LINES_OF_PATHS = {
    "save": "DB saved",
    "failed save": "cannot save",
    "failed write before replies": "closed the clients that were waiting",
    "blocked shard": "get BUSY",
}
# Each seed adds rounds until it has reached all of these.
PATHS = {*LINES_OF_PATHS, "BUSY", "MISCONF", "kill in a save", "final save"}
PATHS |= {"Redis refuses", "Redis starts"}


class Session(Client):
    """Returns an error as a `str`."""

    def reply(self) -> Any:
        try:
            return super().reply()
        except Refused as refusal:
            return str(refusal)


def ask(port: int, *words: object) -> Any:
    with contextlib.suppress(OSError), contextlib.closing(Session(port)) as session:
        return session.call(*words)
    return None


class Writer:
    """Sets two keys to ever higher numbers, atomically, and records what became of each."""

    def __init__(self, name: int, seed: float, is_spread: bool) -> None:
        self.keys, self.random = [f"a{name}", f"b{name}"], Random(seed)
        self.sent = self.answered = self.saved = 0
        self.refused: set[int] = set()
        self.is_spread = is_spread
        self.without_reply: set[int] = set()
        self.errors: Counter[str] = Counter()

    def run(self, port: int, done: Event) -> None:
        while not done.wait(0.01):
            with contextlib.suppress(OSError), contextlib.closing(Session(port)) as session:
                while not done.is_set():
                    self.write(session)

    def write(self, session: Session) -> None:
        self.sent += 1
        commands: Sequence[Sequence[object]] = self.random.choice(
            [
                [("EVAL", SET_BOTH, 2, *self.keys, self.sent)],
                [("MULTI",), *[("SET", key, self.sent) for key in self.keys], ("EXEC",)],
            ]
        )
        # It makes the WAL grow, so that segments and rewrites begin.
        padding = ("SET", f"padding:{self.keys[0]}", bytes(self.random.randrange(20_000)))
        self.without_reply.add(self.sent)
        replies: list[Any] = session.call_all([padding, *commands])
        self.without_reply.remove(self.sent)
        self.errors.update(it.split()[0] for it in replies if isinstance(it, str))
        assert "READONLY" not in str(replies)
        if replies[-1] in (b"OK", [b"OK", b"OK"]):
            self.answered = self.sent
        elif replies[-1].split()[0] in REFUSALS:
            self.refused.add(self.sent)

    def follows(self, number: int, earlier: int) -> bool:
        """A transaction across slots whose connection was closed can commit after later ones."""
        return earlier <= number or (self.is_spread and number in self.without_reply)

    def number_in(self, pair: Any) -> int:
        assert pair[0] == pair[1], "half of a transaction"
        number = int(pair[0] or 0)
        assert number <= self.sent
        assert number not in self.refused
        return number


class Round:
    """The faults of one process. No command waits for its reply."""

    def __init__(
        self, server: Server, writers: list[Writer], pool: ThreadPoolExecutor, disk: Path
    ) -> None:
        self.server, self.writers, self.pool, self.filler = server, writers, pool, disk / "filler"
        self.script: Future[Any] | None = None

    def send(self, *words: object) -> Future[Any]:
        return self.pool.submit(ask, self.server.port, *words)

    def save(self) -> None:
        def run(answered: list[int]) -> None:
            if ask(self.server.port, "SAVE") == b"OK":
                for writer, number in zip(self.writers, answered, strict=True):
                    writer.saved = max(writer.saved, number)

        self.pool.submit(run, [it.answered for it in self.writers])

    def background_save(self) -> None:
        self.send("BGSAVE")

    def start_or_kill_script(self) -> None:
        if self.script is None or self.script.done():
            self.script = self.send("EVAL", ENDLESS, 1, "doomed")
        else:
            self.send("SCRIPT", "KILL")

    def fill_or_free_disk(self) -> None:
        if self.filler.exists():
            self.filler.unlink()
        else:
            with pytest.raises(OSError, match="No space"):
                self.filler.write_bytes(bytes(64 << 20))

    def fill_disk_at_once(self) -> None:
        """A running node may see the space shrink, and refuse writes before any of them fails."""
        self.filler.unlink(missing_ok=True)
        self.server.process.send_signal(signal.SIGSTOP)
        self.fill_or_free_disk()
        self.server.process.send_signal(signal.SIGCONT)

    def save_without_space(self) -> None:
        """Leaves less than the WAL's reserve."""
        self.filler.unlink(missing_ok=True)
        self.fill_or_free_disk()
        os.truncate(self.filler, self.filler.stat().st_size - (3 << 20))
        self.background_save()

    def disturb(self, random: Random, preload: Preload) -> str:
        """Ends the process, and returns how."""
        process, hold = self.server.process, preload.save_hangs_at_fsync
        how = random.choice(ENDS)
        is_held = how == "kill in a save" or random.randrange(2)
        hold.calls, hold.value = 0, random.randint(1, FSYNCS_PER_SAVE) if is_held else 0
        faults = [self.save, self.background_save, self.start_or_kill_script]
        faults += [self.fill_or_free_disk, self.fill_disk_at_once, self.save_without_space]
        for fault in random.choices(faults, k=random.randrange(6)):
            time.sleep(random.uniform(0, 0.3))
            print(fault.__name__)
            fault()
        time.sleep(random.uniform(0, 0.3))
        print(how)
        if how.startswith("SIGTERM"):
            process.terminate()
            time.sleep(random.uniform(0, 0.3))
        elif how == "kill in a save":
            self.filler.unlink(missing_ok=True)
            self.send("SCRIPT", "KILL").result()
            self.background_save()
            # An earlier fault may still prevent the save.
            how = how if until(5, lambda: hold.value == hold.calls) else "kill"
        if "kill" in how:
            process.kill()
        elif how == "SHUTDOWN NOSAVE":
            self.send(*how.split())
        hold.value = 0
        # A final save waits 10 s for a WAL that cannot be written.
        if random.randrange(4):
            self.filler.unlink(missing_ok=True)
        process.wait(PATIENCE)
        return how


def check_way_back(directory: Path, writers: list[Writer]) -> str:
    """Starts Valkey on a copy, and returns the path that this has taken."""
    with tempfile.TemporaryDirectory() as copy:
        shutil.copytree(directory, copy, ignore=lambda *_: ["dump.rdb.piccolo"], dirs_exist_ok=True)
        try:
            with running(Path(copy), "--appendonly", "yes", program=VALKEY) as valkey:
                for writer in writers:
                    number = writer.number_in(valkey.client.call("MGET", *writer.keys))
                    assert writer.follows(number, writer.answered), "Valkey has stale data"
        except NotStarted:
            return "Redis refuses"
    return "Redis starts"


def check(server: Server, writers: list[Writer], file: Path, is_file_final: bool) -> None:
    line = " ".join(["MGET", "doomed", *(key for it in writers for key in it.keys)])
    live: Any = server(line)
    in_file: Any = ask_file(file, line) if file.exists() else [None] * len(live)
    assert live[0] is in_file[0] is None, "a write of a script that never ended"
    assert in_file == live or not is_file_final
    for at, writer in enumerate(writers):
        kept, saved = (writer.number_in(it[1 + 2 * at :][:2]) for it in (live, in_file))
        assert writer.follows(kept, writer.answered), "an answered write is lost"
        assert writer.follows(saved, writer.saved)
        assert writer.follows(kept, saved)
        writer.answered, writer.saved = kept, saved
        # Nothing of an ended process can take effect later.
        writer.without_reply &= {kept, saved}


@pytest.mark.parametrize("seed", range(int(os.environ.get("PICCOLO_SEEDS", "2"))))
def test_no_answered_write_is_lost_and_no_refused_one_is_kept(
    small_disk: Path, preload: Preload, seed: int, request: pytest.FixtureRequest
) -> None:
    print(f"replay: PICCOLO_SEEDS={seed + 1} python3 -m pytest '{request.node.nodeid}'")
    random, paths, is_file_final = Random(seed), Counter[str](), False
    writers = [Writer(name, random.random(), is_spread=bool(seed % 2)) for name in range(WRITERS)]
    flags = ["--appendonly", "yes", "--busy-reply-threshold", "10"]
    flags += ["--piccolo-single-slot-databases", "none", "--io-threads", "2"] if seed % 2 else []
    # Without fsyncs, a transaction across slots may be left half done.
    policies = ["always", "everysec", "everysec" if seed % 2 else "no"]
    for number in range(ROUNDS_MAX):
        options = ["--appendfsync", random.choice(policies)]
        options += ["--save", random.choice(["1 1", "900 1", ""])]
        print("round", number, *options)
        program, done = [*preload.prefix, *OURS], Event()
        with (
            ThreadPoolExecutor(16) as pool,
            running(small_disk, *flags, *options, program=program) as server,
        ):
            check(server, writers, small_disk / "dump.rdb", is_file_final)
            if number >= ROUNDS_MIN and paths.keys() >= PATHS:
                break
            runs = [pool.submit(it.run, server.port, done) for it in writers]
            try:
                how = Round(server, writers, pool, small_disk).disturb(random, preload)
            finally:
                done.set()
                print(log := server.log.read_text())
            assert "panicked" not in log
            for run in runs:
                run.result()
        (small_disk / "filler").unlink(missing_ok=True)
        is_file_final = "DB saved" in log.partition("before the stop")[2]
        paths.update([how, check_way_back(small_disk, writers), *["final save"] * is_file_final])
        paths.update(name for name, line in LINES_OF_PATHS.items() if line in log)
        for writer in writers:
            paths.update(writer.errors)
            writer.errors.clear()
    print("paths:", dict(paths))
    assert paths.keys() >= PATHS
