"""Tests of the scenario language, and of the check for stale pages."""

import json
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

from . import traces
from .excerpts import excerpt
from .program import program


class ToolTests(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "file"

    def execute(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*command, self.file], check=False, capture_output=True, text=True)

    def scenario(self, text: str, encoding: str = "utf-8") -> subprocess.CompletedProcess[str]:
        self.file.write_bytes(text.encode(encoding))
        return self.execute(program())

    def test_files_as_editors_save_them(self) -> None:
        text = 'start 1 # one\r\n\r\n\ta>ECHO "x; #y"  \r\nexpect x'
        transcript = '* start 1\nclient -> A: ECHO "x; #y"\nA -> client: "x; #y"\n'
        for encoding in "utf-8", "utf-8-sig", "utf-16":
            result = self.scenario(text, encoding)
            assert (result.returncode, result.stdout) == (0, transcript), result

    def test_a_wrong_line_gets_its_number_and_cause(self) -> None:
        for text, error in {
            "": ":1: a scenario begins with",
            "start 0": ":1: nodes must be a number from 1 to 9",
            "start 1 local-reads=on": ":1: `local-reads=on`: write yes or no",
            "start 1\nshow permits": ":2: permits need the setting",
            "start 1 disks": ":1: unknown option `disks`",
            "start 1\n\nSET k v": ":3: unknown step `SET`",
            "start 1\nstart 1": ":2: the cluster has started already",
            "start 1\nwait 2": ":2: `2` is not a time",
            "start 1\nkill": ":2: wrong arguments; write it like `kill A`",
            "start 1\nA> &": ":2: a command is missing",
            "start 1\nA> GET 'k": ":2: the closing ' is missing",
            "start 1\nB> GET k": ":2: there is no node B",
            "start 1\nkill A\nA> GET k": ":3: A is down",
            "start 1\nshow raft": ":2: `raft` is not one of: forwarding",
            "start 1\nshow wal": ":2: a WAL needs disks",
            "start 1\nshow queues": ":2: queues need several shards",
            "start 1\nshow leases": ":2: first choose a key",
        }.items():
            result = self.scenario(text)
            assert (result.returncode, error in result.stderr) == (2, True), result

    def test_expect_sees_only_whole_words_of_the_last_reply(self) -> None:
        for steps in "A> INCRBY k 10", "A> DECR k", "A> SET k 1", "A> INCR k\nA> PING":
            result = self.scenario(f"start 1\n{steps}\nexpect 1\nA> ECHO end")
            assert (result.returncode, "expected `1`" in result.stderr) == (1, True), result
            assert result.stdout.endswith('"end"\n')

    def test_a_key_outlives_the_node_that_leaves(self) -> None:
        text = "start 2 replicas=1\nA> SET x 1\nleave A\nwait 5s\nexpect Left\nB> GET x\nexpect 1"
        result = self.scenario(text)
        assert result.returncode == 0, result

    def test_a_cluster_without_disks_restarts_empty(self) -> None:
        for steps in "kill A B C\nrestart A B C", "restart A B C":
            result = self.scenario(f"start 3\nA> SET x 1\n{steps}\nA> GET x\nexpect nil\nsettle")
            assert result.returncode == 0, result

    def test_a_quoted_ampersand_is_an_argument(self) -> None:
        result = self.scenario("start 1\nA> RPUSH l '&' &\nA> RPUSH l a \"&\"\nexpect 3")
        assert (result.returncode, 'RPUSH l a "&"' in result.stdout) == (0, True), result

    def test_expect_sees_an_arrow_only_if_it_names_one(self) -> None:
        for text, status in {"A": 1, "client": 1, "A -> client: nil": 0}.items():
            result = self.scenario(f"start 1\nA> GET x\nexpect {text}")
            assert result.returncode == status, result

    def test_expect_tells_empty_replies_apart(self) -> None:
        for command, status in {"LRANGE l 0 1": 0, "ECHO ''": 1}.items():
            result = self.scenario(f"start 1\nA> {command}\nexpect []")
            assert result.returncode == status, result

    def test_expect_matches_text_that_is_shown_escaped(self) -> None:
        for text in "caf\u00e9", "it's", 'a"b':
            result = self.scenario(f"start 1\nA> ECHO {text}\nexpect {text}")
            assert result.returncode == 0, result

    def test_a_blocked_pipeline_shows_its_first_replies(self) -> None:
        for rest in "", " &\nwait 5ms":
            result = self.scenario(f"start 1\nA> PING; BLPOP q 0{rest}")
            assert "BLPOP q 0\nA -> client: PONG\n" in result.stdout, result

    def test_only_a_host_with_power_retransmits_after_a_cut(self) -> None:
        steps = "start 3\nwatch x\nshow replication\ncut A\nA> SET x 1 &\nwait 5ms\n{} A\nheal\n"
        for fault, value in ("kill", '"1"'), ("power-cut", "(nil)"):
            result = self.scenario(steps.format(fault) + "wait 3s\nB> GET x")
            assert f"B -> client: {value}" in result.stdout, result

    def test_the_first_failure_is_reported(self) -> None:
        result = self.scenario("start 1\nA> PING\nexpect 1\nB> PING")
        assert (result.returncode, ":3: FAILED: expected" in result.stderr) == (1, True), result

    def test_a_trace_has_the_state_the_messages_and_the_failure(self) -> None:
        self.file.write_text("# Why\nstart 3\nwatch x\nA> SET x 1\nkill A\nwait 2s\nexpect 7")
        path = self.file.with_name("trace")
        assert self.execute(program(), "--trace", path).returncode == 1
        trace = json.loads(path.read_text())
        assert (trace["source"][0], trace["failure"]["line"]) == ("# Why", 7)
        state = {}
        for event in trace["events"]:
            state.update(event.get("state", {}))
        replicas = state["keys"][0]["replicas"]
        assert {node: (it["role"], it["term"], it["value"]) for node, it in replicas.items()} == {
            "B": ("leader", 2, "1"),
            "C": ("follower", 2, "1"),
        }
        assert set(state["leaders"]) == {"B", "C"}
        texts = [event["message"]["text"] for event in trace["events"] if "message" in event]
        assert texts == ["SET x 1", "OK"]

    def test_a_stale_trace_is_reported(self) -> None:
        folder = self.file.parent
        with patch.multiple(traces, FOLDER=folder, STORIES=["08-wal"]):
            current = traces.script("08-wal", has_bug=False)
            (folder / "08-wal-bug.js").write_text(traces.bug_line("08-wal"))
            for text, count in (current, 0), (current.replace("fsync", "sync"), 1):
                (folder / "08-wal.js").write_text(text)
                assert len(traces.check(runs_bugs=False)) == count

    def test_a_stale_block_fails_until_it_is_refreshed(self) -> None:
        tour = (sys.executable, "-m", "tests.tour")
        for marker in 'excerpt Cargo.toml "[workspace]" 1', "transcript 01-one-set":
            self.file.write_text(f"# Title\n<!-- {marker} -->\n```text\nold\n```\n")
            result = self.execute(*tour, "check")
            assert (result.returncode, ":2: stale" in result.stderr) == (1, True), result
            assert self.execute(*tour, "refresh").returncode == 0
            assert self.execute(*tour, "check").returncode == 0

    def test_a_misspelled_or_misplaced_marker_fails(self) -> None:
        for marker in "<!-- transcipt 01-one-set -->", "Text <!-- transcript 01-one-set -->":
            self.file.write_text(f"{marker}\n```text\nold\n```\n")
            result = self.execute(sys.executable, "-m", "tests.tour", "check")
            assert (result.returncode, ":1: wrong marker" in result.stderr) == (1, True), result

    def test_a_fence_with_trailing_spaces_ends_its_block(self) -> None:
        page = '<!-- excerpt Cargo.toml "[workspace]" 1 -->\n```\n{}\n``` \nProse\n```sh\nls\n```\n'
        self.file.write_text(page.format("old"))
        self.execute(sys.executable, "-m", "tests.tour", "refresh")
        assert self.file.read_text() == page.format("[workspace]")

    def test_an_excerpt_ends_with_its_item(self) -> None:
        source = '  fn a() {\n    b("}"); // }\n  }\n  fn c() {}\n'
        assert excerpt(source, "fn a") == 'fn a() {\n  b("}"); // }\n}\n'
