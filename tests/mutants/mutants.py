#!/usr/bin/env python3
"""Breaks the group, the shard or the store in one place at a time, and fails if no test notices.

usage: mutants.py FOLDER [NAME...]

Each mutant is applied to a copy of the sources in FOLDER, which keeps what was built for the next
time. Of the group the model runs first, then the random and fixed cases; a shard is broken in whole
clusters of the simulator. A table says who noticed.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
GROUP = "ring/src/group/"
MODEL = "ring/tests/model/"
SHARD = "engine/src/shard/"
STORE = "engine/src/store/"

# Name, file, what stands there exactly once, and what stands there in the mutant.
MUTANTS = [
    ("vote twice in a term", GROUP + "election.rs",
     "let free = pre || !self.voted.is_some() || self.voted == from;", "let free = true;"),
    ("vote for one who is behind", GROUP + "election.rs", " || last < self.last {", " {"),
    ("begin a term without a pre-vote", GROUP + "election.rs",
     "self.canvass(true, given_up, support, out);",
     "self.follow(self.term.next(), NodeId::NONE, out); self.voted = self.me; "
     "self.canvass(false, given_up, support, out);"),
    ("a voter does not raise the epoch", GROUP + "election.rs",
     "support.has_lapsed(leader, epoch) } else { support.withdraw(leader, epoch) }",
     "support.has_lapsed(leader, epoch) } else { support.has_lapsed(leader, epoch) }"),
    ("a candidate does not raise the epoch", GROUP + "election.rs",
     "given_up.1, |leader, epoch| support.withdraw(leader, epoch)",
     "given_up.1, |leader, epoch| support.has_lapsed(leader, epoch)"),
    ("a transfer voids the lease of every term", GROUP + "election.rs",
     "|| term == given_up ||", "|| given_up > NOT_GIVEN_UP ||"),
    ("a vote does not wait for the lease", GROUP + "election.rs",
     "leader == candidate || term == given_up || lapsed(leader, epoch)",
     "{ let _ = (leader, term, candidate, given_up, lapsed(leader, epoch)); true }"),
    ("forget whom one acknowledged at a higher term", GROUP + "mod.rs",
     "if term > self.term {\n            self.voted = NodeId::NONE;",
     "if term > self.term {\n            self.acknowledged = None;\n"
     "            self.voted = NodeId::NONE;"),
    ("a new epoch counts without confirming slot by slot", GROUP + "lease.rs",
     "progress.epoch = None;\n            self.ask(voter, out);", "progress.epoch = Some(epoch);"),
    ("an epoch that overtakes the first acknowledgement is not asked for", GROUP + "lease.rs",
     "progress.epoch != Some(epoch)", "progress.epoch.is_some_and(|said| said != epoch)"),
    ("an acknowledgement of an old term makes a lease", GROUP + "leader.rs",
     "if last.term == term {\n            // One", "if true {\n            // One"),
    ("half of the voters commit", GROUP + "leader.rs",
     "nth_highest(self.config.majority(), ", "nth_highest(self.config.majority() - 1, "),
    ("drop data before the config is committed", GROUP + "config.rs",
     "if !self.config_committed() {\n            self.alone = false;\n            return;",
     "if false {\n            return;"),
    ("an answer of before a removal counts", GROUP + "leader.rs",
     "if config < progress.admitted {", "if false && config < progress.admitted {"),
    ("swap a voter in one step", GROUP + "step.rs",
     "voters.push(node);",
     "voters.truncate(voters.len().max(3) - 1);\n                voters.push(node);"),
    ("apply a change behind a gap", GROUP + "follower.rs",
     "if at == self.last && version > self.last && ", "if version > self.last && "),
    ("a late snapshot goes backwards", GROUP + "follower.rs",
     "if self.last.term < self.term || last >= self.last {", "if true {"),
    ("give the lead up before all is committed", GROUP + "transfer.rs",
     "if !ready || self.committed != self.last || self.config_at > self.committed {",
     "if false && !ready {"),
    ("anybody's word releases from any leader", GROUP + "release.rs",
     "acknowledged.leader == from && acknowledged.term <= term", "acknowledged.term <= term"),
    ("answer by what is not committed", MODEL + "replica.rs",
     "then_some(self.entries & !waits)", "then_some(self.entries | waits)"),
    ("serve without a lease", SHARD + "slots/seat.rs",
     "group.is_leased(now, until)", "(group.is_leased(now, until) || true)"),
    ("answer a write before its commit", SHARD + "slots/changing.rs",
     "group.as_ref()?;", "group.as_ref().filter(|_| !dirty)?;"),
    ("answer what was only read before the commit", SHARD + "slots/changing.rs",
     "group.as_ref()?;", "group.as_ref().filter(|_| dirty)?;"),
    ("a deposed leader says yes", SHARD + "slots/effects.rs",
     "while let Some(asker) = self.gates.give_up(&mut self.seats[place].gated) {\n"
     "                    around.answer(asker, Answer::Outcome(Outcome::Unknown));",
     "use piccolo_schema::ids::{Term, Version};\n"
     "                let all = Version { term: Term::MAX, seq: u64::MAX };\n"
     "                while let Some((asker, reply)) =\n"
     "                    self.gates.open(&mut self.seats[place].gated, all)\n"
     "                {\n                    around.reply(asker, &reply);"),
    ("serve an entry that has ended", "engine/src/keyspace.rs",
     "entry.and_then(|entry| entry.expires).is_some_and(|at| at <= self.now)",
     "entry.and_then(|entry| entry.expires).is_some_and(|at| at.0 == 0)"),
    ("repeat a write of unknown fate", SHARD + "clients/asking.rs",
     "asking.to == lost && !asking.write)", "asking.to == lost)"),
    ("overtake what was sent another way", SHARD + "clients/requests.rs",
     "*other != way && *first < order", "*other != way && *first < order && false"),
    ("go on though a member has not answered", SHARD + "maintenance/roll_call/mod.rs",
     "Verdict::GoOn if is_complete", "Verdict::GoOn"),
    ("any shelf goes on, not the best", SHARD + "maintenance/roll_call/verdict.rs",
     "(*held, lot(slot, *node))", "(held.place, lot(slot, *node))"),
    ("answer before the leader's disk has it", SHARD + "slots/acknowledgement.rs",
     "(lacks_copies || lacks_disk)", "(lacks_copies || lacks_disk && false)"),
    ("a string overtakes another in a large list", STORE + "collection/large.rs",
     "elements.spot(index), false,", "elements.spot(index - usize::from(index == 7)), false,"),
    ("a field of a large hash keeps its value", STORE + "collection/large.rs",
     "(replaces, Some(new)) =>",
     "(true, Some(_)) if self.kind == Kind::Hash => {} (replaces, Some(new)) =>"),
]

# Who looks, and what tells after how much it noticed.
OF_GROUP = ["test", "-p", "piccolo-ring"]
GROUP_LOOKS = [
    ([*OF_GROUP, "--test", "model", "--", "--nocapture"],
     re.compile(r"([a-z ]+): (\w+) after (\d+ states)")),
    ([*OF_GROUP, "--lib", "group::", "--", "--nocapture"],
     re.compile(r"PICCOLO_SEED=(\d+) .*piccolo-ring (\w+)")),
]
SHARD_LOOKS = [
    (["run", "--release", "-p", "piccolo-tests", "--features", "few-slots", "--bin", "sim", "--",
      "slots", "--seeds", "200"], re.compile(r"(slots --seeds 1 --from \d+)")),
]

# Built once for each mutant: what would make it fast takes longer than it saves.
BUILD = {"CARGO_PROFILE_RELEASE_LTO": "off", "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16"}


def copy(to):
    """The sources as they are now, in place of those of the last time."""
    listed = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
                            cwd=ROOT, check=True, capture_output=True, text=True)
    names = set(filter(None, listed.stdout.split("\0")))
    for path in [path for path in to.rglob("*") if path.is_file()]:
        if str(path.relative_to(to)) not in names:
            path.unlink()
    for name in names:
        source, target = ROOT / name, to / name
        if source.is_file() and (not target.exists() or target.read_bytes() != source.read_bytes()):
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)


def look(folder, arguments, told):
    """Who noticed, and after how much; None if nobody did."""
    command = ["cargo", arguments[0], "--locked", "-q", *arguments[1:]]
    environment = {**os.environ, **BUILD, "CARGO_TARGET_DIR": str(folder / "target")}
    run = subprocess.Popen(command, cwd=folder / "tree", env=environment, text=True,
                           stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                           start_new_session=True)
    lines = []
    for line in run.stdout:
        lines.append(line)
        if found := told.search(line):
            # The others need not end: this group of processes is ours alone.
            os.killpg(run.pid, signal.SIGKILL)
            run.wait()
            return ", ".join(found.groups())
    if run.wait() == 0:
        return None
    text = "".join(lines)
    if "could not compile" in text:
        sys.exit(f"a mutant does not compile:\n{text}")
    failed = re.search(r"^thread '([^']+)'.*panicked at .*\n(.*)", text, re.MULTILINE)
    if not failed:
        return "a failure"
    # A thread of the model has no name that tells anything, a case has.
    return failed.group(2 if failed.group(1).startswith("checker") else 1)


def misfits():
    """Mutants whose place in the code is not there any more, or not the only one."""
    counts = [(name, file, (ROOT / file).read_text().count(old)) for name, file, old, _ in MUTANTS]
    return [f"{name}: {file} has {count} times what it changes" for name, file, count in counts
            if count != 1]


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if wrong := misfits():
        sys.exit("\n".join(wrong))
    if sys.argv[1] == "--check":
        return
    folder, names = Path(sys.argv[1]).resolve(), sys.argv[2:]
    survivors = []
    for name, file, old, new in MUTANTS:
        if names and name not in names:
            continue
        copy(folder / "tree")
        path = folder / "tree" / file
        path.write_text(path.read_text().replace(old, new))
        caught = None
        looks = SHARD_LOOKS if file.startswith("engine/") else GROUP_LOOKS
        for arguments, told in looks:
            caught = caught or look(folder, arguments, told)
        print(f"| {name} | {caught or 'NOBODY'} |", flush=True)
        survivors += [] if caught else [name]
    if survivors:
        sys.exit(f"not noticed: {', '.join(survivors)}")


if __name__ == "__main__":
    main()
