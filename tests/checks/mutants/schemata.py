"""Plants many mutants in one source file, so that one build serves all of them (mutant schemata).

A function gets a copy of its body for each of its mutants, and a variable of the environment
selects one at run time. Functions are found by rustfmt's indentation.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable

from .mutants import Mutant

VARIABLE = "PICCOLO_MUTANT"

FUNCTION = re.compile(
    r"""^(?P<indent>\ *)
    (?P<signature>
        (?:pub(?:\(.*?\))?\ )? (?:(?:const|async|unsafe)\ )* fn\ .*
        # The further lines of a long signature, of which the last has the first one's indentation.
        (?: (?<![;{}]) (?:\n.*(?<![;}]))*? \n(?P=indent)(?:\S.*)? )??
    )
    \{(?P<body>\n(?:.*\n)*?)(?P=indent)\}""",
    re.MULTILINE | re.VERBOSE,
)


def enclosing_body(source: str, mutant: Mutant) -> tuple[int, int]:
    """The span of the outermost function body around a mutant. Raises ValueError if none fits."""
    if (count := source.count(mutant.old)) != 1:
        raise ValueError(f"{mutant.name}: its text occurs {count} times in {mutant.file}")
    position = source.index(mutant.old)
    for function in FUNCTION.finditer(source):
        start, end = function.span("body")
        # Two copies of a closure have different types, so they cannot be one `impl Trait`.
        can_branch = not re.search(r"\bconst .*fn |\) -> [^:]*\bimpl ", function["signature"])
        if start <= position <= end - len(mutant.old) and can_branch:
            return start, end
    raise ValueError(
        f"{mutant.name}: edit the body of a function that is not `const` and returns no `impl`"
    )


def plant(source: str, mutants: Iterable[Mutant]) -> str:
    by_body = defaultdict(list)
    for mutant in mutants:
        by_body[enclosing_body(source, mutant)].append(mutant)
    for start, end in sorted(by_body, reverse=True):
        body = source[start:end]
        branches = "".join(
            f"if {is_selected(mutant)} {{{body.replace(mutant.old, mutant.new)}}} else "
            for mutant in by_body[start, end]
        )
        source = f"{source[:start]}{branches}{{{body}}}{source[end:]}"
    return source


def is_selected(mutant: Mutant) -> str:
    """A Rust expression, which reads the environment only once."""
    name = json.dumps(mutant.name, ensure_ascii=False)
    return (
        "{ static IS_SELECTED: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); "
        f'*IS_SELECTED.get_or_init(|| std::env::var("{VARIABLE}").is_ok_and(|it| it == {name})) }}'
    )
