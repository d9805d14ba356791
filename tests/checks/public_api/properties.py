"""The properties of each public path that other crates can rely on.

A change is compatible if every property still holds. So what must not grow, such as the variants of
an exhaustive enum, is a single property.
"""

import functools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import TypeAlias

from tests.checks.public_api.exports import UNNAMEABLE, Exports, Item, Json, variant
from tests.checks.public_api.signatures import Printer

Api: TypeAlias = dict[str, list[str]]
# Pairs of a path and a property.
Properties: TypeAlias = Iterator[tuple[str, str]]

ALIAS = "another name for "
REQUIRES = "requires only: "
# The compiler's other auto traits are unstable, like these two that derives implement.
AUTO_TRAITS = ("Send", "Sync", "Unpin", "UnwindSafe", "RefUnwindSafe")
UNSTABLE_TRAITS = ("StructuralPartialEq", "TrivialClone")


def describe(crates: Sequence[Json], released: Api, *, with_hidden: bool) -> Api:
    """The API of the crates, with the names that `released` uses.

    A hidden type is always included if the signature of an included item mentions it.
    """
    names = {path for path, properties in released.items() if not properties[0].startswith(ALIAS)}
    exports = Exports(crates, names)
    api: dict[str, set[str]] = defaultdict(set)
    done: set[Item | str] = set()
    roots = {it for it in exports.paths if with_hidden or not exports.is_hidden(it)}
    while pending := (roots | exports.mentioned) - done:
        done |= pending
        for item in pending:
            name, *aliases = (
                [item, *exports.paths[item]] if isinstance(item, str) else exports.paths[item]
            )
            for alias in aliases:
                if with_hidden or alias not in exports.hidden_paths:
                    api[alias].add(ALIAS + name)
            if isinstance(item, Item):
                for path, text in _Describer(exports, item.crate, with_hidden).item(item, name):
                    api[path].add(text)
    return {path: sorted(api[path]) for path in sorted(api)}


def incompatibilities(released: Api, current: Api) -> Iterator[str]:
    for path, before in released.items():
        if path not in current:
            parent = path.rpartition("::")[0]
            if parent in current or parent not in released:
                yield f"{path} is gone"
        elif lost := [it for it in before if not _holds(it, current[path])]:
            lines = [f"  - {it}" for it in lost]
            lines += [f"  + {it}" for it in current[path] if it not in before]
            yield "\n".join([f"{path} has changed", *lines])


def additions(released: Api, current: Api) -> list[str]:
    """The new paths, without those inside a new module or type."""
    new = current.keys() - released.keys()
    return sorted(path for path in new if path.rpartition("::")[0] not in new)


def _holds(released: str, current: list[str]) -> bool:
    if released.startswith(REQUIRES):
        return any(
            it.startswith(REQUIRES) and {*it.split()} <= {*released.split()} for it in current
        )
    return released in current


class _Describer:
    """Describes items of one crate."""

    def __init__(
        self, exports: Exports, crate: str, with_hidden: bool, own_type: Json = None
    ) -> None:
        self._exports, self._crate, self._with_hidden = exports, crate, with_hidden
        self._print = Printer(functools.partial(exports.name, crate), own_type)

    def item(self, item: Item, path: str) -> Properties:
        yield path, self._declaration(item)
        match item.kind:
            case "function" if item.inner["header"]["is_const"]:
                yield path, "const"
            case "struct" | "variant":
                yield from self._fields(item, path)
            case "enum":
                yield from self._variants(item, path)
            case "trait":
                yield from self._trait(item, path)
        if item.kind in ("struct", "enum"):
            yield from self._impls(item.inner["impls"], path)

    def _declaration(self, item: Item) -> str:
        it, show = item.inner, self._print
        match item.kind:
            case "module" | "macro" | "variant":
                return item.kind
            case "function":
                return show.function(it)
            case "struct" | "enum":
                return item.kind + show.generics(it["generics"])
            case "struct_field":
                return f"field: {show.type(it)}"
            case "constant" | "assoc_const" | "static":
                return f"{item.kind}: {show.type(it['type'])}"
            case "type_alias" | "assoc_type" if it["type"]:
                return f"type{show.generics(it['generics'])} = {show.type(it['type'])}"
            case "trait" | "assoc_type":
                kind = "unsafe trait" if it.get("is_unsafe") else item.kind
                return f"{kind}{show.generics(it['generics'])}: {show.bounds(it['bounds'])}"
        raise ValueError(f"{item.name}: items of the kind {item.kind} are not compared yet")

    def _fields(self, item: Item, path: str) -> Properties:
        shape, it = variant(item.inner["kind"])
        if isinstance(it, dict):
            numbers, has_private = it["fields"], it["has_stripped_fields"]
        else:
            numbers, has_private = it or [], None in (it or [])
        fields = self._items(numbers)
        yield from self._members(fields, path)
        if not has_private and _is_exhaustive(item, path):
            yield path, f"{shape}, with only the fields: {_names(fields)}"

    def _variants(self, item: Item, path: str) -> Properties:
        variants = self._items(item.inner["variants"])
        yield from self._members(variants, path)
        if _is_exhaustive(item, path):
            yield path, f"only the variants: {_names(variants)}"
        if all(it.inner["kind"] == "plain" for it in variants):
            number = -1
            for it in variants:
                explicit = it.inner["discriminant"]
                number = int(explicit["value"]) if explicit else number + 1
                if self._includes(it):
                    yield f"{path}::{it.name}", f"casts to {number}"

    def _trait(self, item: Item, path: str) -> Properties:
        members = self._items(item.inner["items"])
        yield from self._members(members, path)
        default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        yield path, REQUIRES + _names([it for it in members if not it.inner[default[it.kind]]])
        if item.inner["is_dyn_compatible"]:
            yield path, "dyn compatible"
        yield from self._impls(item.inner["implementations"], path)

    def _impls(self, numbers: list[int | None], path: str) -> Properties:
        for block in filter(self._includes, self._items(numbers)):
            if block.inner["blanket_impl"] or block.inner["is_negative"]:
                continue
            if self._with_hidden or not self._mentions_hidden(block.inner):
                yield from self._impl(block.inner, path)

    def _mentions_hidden(self, block: Json) -> bool:
        """Whether the block is like `impl Hidden for A` or `impl From<Hidden> for A`."""
        found = []

        def note(number: int) -> str:
            found.append(self._exports.resolve(self._crate, number))
            return ""

        if block["trait"]:
            Printer(note).path(block["trait"])
            Printer(note).type(block["for"])
        return any(map(self._exports.is_hidden, found))

    def _impl(self, block: Json, path: str) -> Properties:
        show, members = self._print, self._items(block["items"])
        head, own_type = f"impl{show.generics(block['generics'])}", show.type(block["for"])
        if not block["trait"]:
            inside = _Describer(self._exports, self._crate, self._with_hidden, block["for"])
            yield from inside._members(members, path)
            # A block may name a lifetime or elide it, but its types restrict the callers.
            if own_type != path and not _has_only_lifetimes(block["for"]):
                for it in filter(self._includes, members):
                    yield f"{path}::{it.name}", f"in {head} {own_type}"
            return
        trait = show.path(block["trait"])
        if block["is_synthetic"]:
            if trait.rpartition("::")[2] in AUTO_TRAITS:
                yield path, f"impl {trait}"
        elif not trait.endswith(UNSTABLE_TRAITS):
            if _has_only_lifetimes(block["for"]) and "<" not in trait:
                head, own_type = "impl", own_type.partition("<")[0]
            types = (
                f", {it.name}: {self._declaration(it)}" for it in members if it.kind == "assoc_type"
            )
            yield path, f"{head} {trait} for {own_type}{''.join(sorted(types))}"

    def _members(self, members: list[Item], path: str) -> Properties:
        for member in filter(self._includes, members):
            yield from self.item(member, f"{path}::{member.name}")

    def _includes(self, item: Item) -> bool:
        return self._with_hidden or not item.is_hidden

    def _items(self, numbers: list[int | None]) -> list[Item]:
        return [self._exports.item(self._crate, it) for it in numbers if it is not None]


def _has_only_lifetimes(of: Json) -> bool:
    """Whether the type has arguments, and all are lifetimes other than `'static`."""
    arguments = of.get("resolved_path", {}).get("args")
    return bool(arguments) and all(
        it.get("lifetime") not in (None, "'static") for it in arguments["angle_bracketed"]["args"]
    )


def _is_exhaustive(item: Item, path: str) -> bool:
    return "non_exhaustive" not in item.json["attrs"] and UNNAMEABLE not in path


def _names(items: list[Item]) -> str:
    return " ".join(sorted(it.name for it in items))
