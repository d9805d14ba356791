"""Each chapter's scenario, and the mutant under which it fails."""

import difflib
import textwrap
from pathlib import Path

from tests.checks.mutants.mutants import MUTANTS, Mutant
from tests.checks.mutants.sandbox import ROOT

EXERCISES = {
    "01-one-set": "serve an expired entry",
    "02-shards": "a reply overtakes a pending one",
    "03-capnproto": "a request omits its database",
    "04-ring": "place slots by modulo",
    "05-gossip": "a suspect does not refute",
    "06-replication": "reply to a write before its commit",
    "07-leases": "serve without a lease",
    "07-permits": "a commit does not wait for the holder",
    "08-wal": "reply before the leader's fsync",
    "09-rebalancing": "a snapshot omits its entries",
    "10-transactions": "a plain command ignores locks",
    "11-simulation": "retry a write whose outcome is unknown",
}
# The chapter that adds code, and so has no mutant.
NEW_COMMAND = "12-add-a-command"
CHAPTERS = [*EXERCISES, NEW_COMMAND]
CHAPTER_COUNT = int(NEW_COMMAND[:2])


def chapter(text: str) -> str | None:
    """The scenario with this name, or the first one of the chapter with this number."""
    return next((name for name in CHAPTERS if text.zfill(2) in (name, name[:2])), None)


def scenario_file(name: str) -> Path:
    return ROOT / "docs/tour/scenarios" / f"{name}.scenario"


def mutant_of(name: str) -> Mutant:
    for mutant in MUTANTS:
        if mutant.name == EXERCISES.get(name):
            return mutant
    raise ValueError(f"there is no exercise {name}; choose from 1 to {CHAPTER_COUNT}")


def applicable_mutants() -> list[Mutant]:
    """The mutants of all exercises, except those whose text the reader has edited."""
    mutants = map(mutant_of, EXERCISES)
    return [it for it in mutants if (ROOT / it.file).read_text().count(it.old) == 1]


def diff(mutant: Mutant) -> str:
    """The lines that a mutant removes and adds."""
    source = (ROOT / mutant.file).read_text()
    if source.count(mutant.old) != 1:
        raise ValueError(f"{mutant.file} must contain {mutant.old!r} once; undo your edit there")
    mutated = source.replace(mutant.old, mutant.new)
    lines = list(difflib.unified_diff(source.splitlines(), mutated.splitlines(), n=0))[3:]
    lines = [line for line in lines if line[1:].strip()]
    code = textwrap.dedent("\n".join(line[1:] for line in lines)).splitlines()
    return "".join(f"{line[0]}{text}\n" for line, text in zip(lines, code, strict=True))
