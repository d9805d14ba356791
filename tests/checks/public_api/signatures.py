"""Types, bounds and signatures of rustdoc's JSON as text that resembles Rust."""

from collections.abc import Callable, Iterable

from tests.checks.public_api.exports import Json, variant


class Printer:
    """`name` gives the path for an id. `own_type` is printed as `Self`, however it is spelled."""

    def __init__(self, name: Callable[[int], str], own_type: Json = None) -> None:
        self._name, self._own_type = name, ""
        if own_type:
            self._own_type = self.type(own_type)

    def type(self, of: Json) -> str:
        match variant(of):
            case "resolved_path", it:
                return "Self" if (path := self.path(it)) == self._own_type else path
            case "generic" | "primitive", it:
                return str(it)
            case "borrowed_ref", it:
                lifetime = "" if it["lifetime"] in (None, "'_") else f"{it['lifetime']} "
                return f"&{lifetime}{'mut ' * it['is_mutable']}{self.type(it['type'])}"
            case "raw_pointer", it:
                return f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
            case "tuple", it:
                return f"({', '.join(map(self.type, it))})"
            case "slice", it:
                return f"[{self.type(it)}]"
            case "array", it:
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "impl_trait", it:
                return f"impl {self.bounds(it)}"
            case "dyn_trait", it:
                traits = sorted(self.path(one["trait"]) for one in it["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, it["lifetime"]]))
            case "function_pointer", it:
                return self.function(it)
            case "qualified_path", it:
                return f"{self.type(it['self_type'])}::{it['name']}{self._arguments(it['args'])}"
        raise ValueError(f"rustdoc has a new kind of type: {of}")

    def path(self, of: Json) -> str:
        return self._name(of["id"]) + self._arguments(of["args"])

    def function(self, of: Json) -> str:
        header, inputs = of["header"], of["sig"]["inputs"]
        words = "async " * header["is_async"] + "unsafe " * header["is_unsafe"]
        generics = self.generics(of["generics"]) if "generics" in of else ""
        types = ("self: " * (name == "self") + self.type(it) for name, it in inputs)
        return f"{words}fn{generics}{self._call(types, of['sig']['output'])}"

    def generics(self, of: Json) -> str:
        # `impl Trait` in an argument is also listed as a parameter.
        declared = (it for it in of["params"] if not variant(it["kind"])[1].get("is_synthetic"))
        predicates = sorted(map(self._predicate, of["where_predicates"]))
        return _angled([*map(self._parameter, declared), *predicates])

    def bounds(self, of: Json) -> str:
        return " + ".join(sorted(map(self._bound, of)))

    def _bound(self, of: Json) -> str:
        kind, it = variant(of)
        if kind == "trait_bound":
            return ("?" if it["modifier"] == "maybe" else "") + self.path(it["trait"])
        return f"use<{', '.join(variant(one)[1] for one in it)}>" if kind == "use" else str(it)

    def _parameter(self, of: Json) -> str:
        kind, it = variant(of["kind"])
        if kind == "const":
            return f"const {of['name']}: {self.type(it['type'])} = {it['default']}"
        bounds = self.bounds(it["bounds"]) if kind == "type" else " + ".join(it["outlives"])
        default = f" = {self.type(it['default'])}" if it.get("default") else ""
        return f"{of['name']}{bounds and ': '}{bounds}{default}"

    def _predicate(self, of: Json) -> str:
        kind, it = variant(of)
        if kind == "lifetime_predicate":
            return f"where {it['lifetime']}: {' + '.join(it['outlives'])}"
        return f"where {self.type(it['type'])}: {self.bounds(it['bounds'])}"

    def _arguments(self, of: Json) -> str:
        if not of:
            return ""
        kind, it = variant(of)
        if kind == "parenthesized":
            return self._call(map(self.type, it["inputs"]), it["output"])
        named = (f"{one['name']} = {self._argument(one['binding'])}" for one in it["constraints"])
        return _angled([*map(self._argument, it["args"]), *named])

    def _argument(self, of: Json) -> str:
        match variant(of):
            case "type", it:
                return self.type(it)
            case "lifetime", it:
                return str(it)
            case "const" | "constant", it:
                return str(it["expr"])
            case "equality", it:
                return self._argument(it)
            case "constraint", it:
                return f"impl {self.bounds(it)}"
        raise ValueError(f"rustdoc has a new kind of argument: {of}")

    def _call(self, inputs: Iterable[str], output: Json) -> str:
        return f"({', '.join(inputs)})" + (f" -> {self.type(output)}" if output else "")


def _angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""
