"""The items in rustdoc's JSON, and the paths by which other crates can name them."""

import dataclasses
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Any, NamedTuple, TypeAlias

Json: TypeAlias = Any

STANDARD_CRATES = ("core", "alloc", "std")
# This module grows with the schema, whose compatibility schema/tests/released checks.
GENERATED = ["piccolo_schema", "generated"]
# In the name of a type that no path leads to.
UNNAMEABLE = "::_::"
# A function, a macro and a module may have the same name.
SUFFIXES = {"function": "()", "macro": "!"}


def variant(value: Json) -> tuple[str, Json]:
    """The tag and the contents of a serialized enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


@dataclasses.dataclass(frozen=True)
class Item:
    crate: str
    id: int
    json: Json = dataclasses.field(compare=False)

    @property
    def kind(self) -> str:
        return variant(self.json["inner"])[0]

    @property
    def inner(self) -> Json:
        return variant(self.json["inner"])[1]

    @property
    def name(self) -> str:
        return str(self.json["name"]) + SUFFIXES.get(self.kind, "")

    @property
    def is_hidden(self) -> bool:
        return {"other": "#[doc(hidden)]"} in self.json["attrs"]

    def rank(self, path: str) -> tuple[bool, bool, int, str]:
        """Sorts deprecated aliases and the re-exports of other crates last."""
        parts = path.split("::")
        return parts[0] != self.crate, parts[-1] != self.name, len(parts), path


class _Child(NamedTuple):
    """A name in a module. A re-export can be hidden although its item is not."""

    name: str
    item: Item | str
    is_hidden: bool


class Exports:
    """An item is named by a path in `preferred` if it has one, so that a move changes no name."""

    def __init__(self, crates: Sequence[Json], preferred: Collection[str]) -> None:
        self._crates = {it["index"][str(it["root"])]["name"]: it for it in crates}
        self._definitions = {
            (summary["kind"], *summary["path"]): self.item(name, int(number))
            for name, crate in self._crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0 and number in crate["index"]
        }
        # The first path is the name. An item of a dependency is only a string.
        self.paths: dict[Item | str, list[str]] = defaultdict(list)
        # The paths that lead through a hidden module or re-export, or to a hidden item.
        self.hidden_paths: set[str] = set()
        # The items whose names have been asked for.
        self.mentioned: set[Item | str] = set()
        for name, crate in self._crates.items():
            self._walk(self.item(name, crate["root"]), name, ())
        for item, paths in self.paths.items():
            if isinstance(item, Item):
                paths.sort(key=item.rank)
                paths.sort(key=lambda path: (path not in preferred, path in self.hidden_paths))

    def item(self, crate: str, number: int) -> Item:
        return Item(crate, number, self._crates[crate]["index"][str(number)])

    def name(self, crate: str, number: int) -> str:
        """Also adds a type to `paths` that only a signature exposes."""
        item = self.resolve(crate, number)
        if isinstance(item, str):
            return item
        self.mentioned.add(item)
        return self.paths.setdefault(item, [f"{item.crate}{UNNAMEABLE}{item.name}"])[0]

    def is_hidden(self, item: Item | str) -> bool:
        """Whether it has paths, and all of them are hidden."""
        return item in self.paths and self.hidden_paths.issuperset(self.paths[item])

    def resolve(self, crate: str, number: int) -> Item | str:
        summary = self._crates[crate]["paths"].get(str(number))
        if not summary:
            is_known = str(number) in self._crates[crate]["index"]
            return self.item(crate, number) if is_known else "a private item"
        path = summary["path"]
        if path[: len(GENERATED)] == GENERATED:
            return "::".join(path)
        item = self._definitions.get((summary["kind"], *path))
        if not item:
            # The modules in between are often private, and change with a dependency's version.
            return f"{path[1] if path[0] in STANDARD_CRATES else path[0]}::{path[-1]}"
        renamed = _renamed_type(item)
        return item if renamed is None else self.resolve(item.crate, renamed)

    def _walk(self, item: Item | str, path: str, parents: tuple[Item, ...]) -> None:
        self.paths[item].append(path)
        if isinstance(item, Item) and item.is_hidden:
            self.hidden_paths.add(path)
        if isinstance(item, Item) and item.kind == "module" and item not in parents:
            children = {it.name: it for it in self._children(item)}
            for name, child, is_hidden in children.values():
                if is_hidden or path in self.hidden_paths:
                    self.hidden_paths.add(f"{path}::{name}")
                self._walk(child, f"{path}::{name}", (*parents, item))

    def _children(self, parent: Item) -> Iterator[_Child]:
        """The items of glob imports come first, because the others shadow them."""
        numbers = parent.inner["variants" if parent.kind == "enum" else "items"]
        children = [self.item(parent.crate, number) for number in numbers]
        for child in sorted(
            children, key=lambda it: not (it.kind == "use" and it.inner["is_glob"])
        ):
            if child.kind != "use":
                yield _Child(child.name, self.resolve(child.crate, child.id), child.is_hidden)
            elif isinstance(target := self.resolve(child.crate, child.inner["id"]), str):
                yield _Child(child.inner["name"], target, child.is_hidden)
            elif child.inner["is_glob"]:
                for it in self._children(target):
                    yield it._replace(is_hidden=it.is_hidden or child.is_hidden)
            else:
                name = child.inner["name"] + SUFFIXES.get(target.kind, "")
                yield _Child(name, target, child.is_hidden)


def _renamed_type(item: Item) -> int | None:
    """The id of `New`, if the item is like `type Old<T> = New<T>`."""
    if item.kind != "type_alias" or not (target := item.inner["type"].get("resolved_path")):
        return None
    given = target["args"]["angle_bracketed"]["args"] if target["args"] else []
    names = [it.get("lifetime") or it.get("type", {}).get("generic") for it in given]
    return (
        target["id"] if names == [it["name"] for it in item.inner["generics"]["params"]] else None
    )
