"""Writes types and signatures in a normal form, so that equivalent spellings compare equal.

Aliases and `Self` are expanded, type parameters are numbered, and all bounds move to a sorted `where` clause.
Names of arguments, and lifetimes other than `'static`, are left out.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from .items import Workspace, tagged
from .rustdoc import CannotCheck, Json

PRIVATE = "{private}"
STD_ALIASES = {"io::Result": "Result<{}, io::Error>", "fmt::Result": "Result<(), fmt::Error>"}


def angled(args: Iterable[str]) -> str:
    text = ", ".join(args)
    return f"<{text}>" if text else ""


def words(*parts: str) -> str:
    return " ".join(filter(None, parts))


def parameters(generics: Json) -> dict[str, Json]:
    """The type and const parameters that a caller can write, by name."""
    kinds = {param["name"]: tagged(param["kind"]) for param in generics["params"]}
    return {name: rest for name, (kind, rest) in kinds.items() if kind != "lifetime" and not rest.get("is_synthetic")}


@dataclass(frozen=True)
class Scope:
    """A place in a crate, with the text that stands for `Self` and for each generic parameter there."""

    workspace: Workspace
    crate: str
    bound: dict[str, str] = field(default_factory=dict)

    def binding(self, names: dict[str, str]) -> Scope:
        return replace(self, bound=self.bound | names)

    def entering(self, generics: Json) -> Scope:
        first = len(self.bound.keys() - {"Self"})
        return self.binding({name: f"T{number}" for number, name in enumerate(parameters(generics), first)})

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive":
                return self.bound.get(inner, str(inner))
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {self.bound.get(inner['len'], inner['len'])}]"
            case "borrowed_ref":
                static = "'static " if inner["lifetime"] == "'static" else ""
                return f"&{static}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                return "dyn " + sum_of(self.path(one["trait"]) for one in inner["traits"])
            case "function_pointer":
                return self.function(inner | {"generics": {"params": [], "where_predicates": []}})
            case "qualified_path":
                return f"<{self.type(inner['self_type'])}>::{inner['name']}{angled(self.arguments(inner['args']))}"
        raise CannotCheck(f"scripts/api/signatures.py does not support types of the kind {kind}")

    def path(self, path: Json) -> str:
        item, args = self.workspace.find(self.crate, path["id"]), self.arguments(path["args"])
        if item.kind == "foreign":
            return STD_ALIASES[item.name].format(*args) if item.name in STD_ALIASES else item.name + angled(args)
        if item.kind != "type_alias":
            return self.workspace.names.get(item, PRIVATE) + angled(args)
        scope, given = Scope(self.workspace, item.crate), [arg for arg in args if arg != "'static"]
        for name, param in parameters(item.inner["generics"]).items():
            scope = scope.binding({name: given.pop(0) if given else scope.default(param)})
        return scope.type(item.inner["type"])

    def default(self, param: Json) -> str:
        return param["default"] if isinstance(param["default"], str) else self.type(param["default"])

    def arguments(self, args: Json) -> list[str]:
        if args is None:
            return []
        kind, inner = tagged(args)
        if kind == "parenthesized":
            return [self.type({"tuple": inner["inputs"]}), f"Output={self.output(inner)}"]
        texts = [text for arg in inner["args"] if (text := self.term(arg))]
        for constraint in inner["constraints"]:
            kind, to = tagged(constraint["binding"])
            texts.append(constraint["name"] + (f"={self.term(to)}" if kind == "equality" else f": {self.bounds(to)}"))
        return texts

    def term(self, term: Json) -> str:
        """A generic argument or a bound. It is empty if the normal form leaves it out."""
        kind, inner = tagged(term)
        match kind:
            case "type":
                return self.type(inner)
            case "const" | "constant":
                return self.bound.get(inner["expr"], str(inner["expr"]))
            case "trait_bound":
                return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
        return "'static" if inner == "'static" else ""

    def bounds(self, bounds: list[Json]) -> str:
        return sum_of(map(self.term, bounds))

    def where(self, generics: Json) -> str:
        bounds = {self.bound[name]: list(param.get("bounds", [])) for name, param in parameters(generics).items()}
        for kind, predicate in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                bounds.setdefault(self.type(predicate["type"]), []).extend(predicate["bounds"])
        clauses = [f"{subject}: {text}" for subject in sorted(bounds) if (text := self.bounds(bounds[subject]))]
        return f"where {', '.join(clauses)}" if clauses else ""

    def declared(self, generics: Json) -> str:
        return angled(self.bound[name] for name in parameters(generics))

    def output(self, signature: Json) -> str:
        return self.type(signature["output"]) if signature["output"] else "()"

    def function(self, function: Json) -> str:
        generics, header = function["generics"], function["header"]
        scope = self.entering(generics)
        # The receiver does not name its type, so a method reads the same on the target of a `Deref`.
        receiver = scope.binding({"Self": "self"})
        inputs = [(receiver if name == "self" else scope).type(value) for name, value in function["sig"]["inputs"]]
        output = scope.output(function["sig"])
        if header["is_async"]:
            output = f"impl Future<Output={output}>"
        return words(
            "unsafe" if header["is_unsafe"] else "",
            "" if header["abi"] == "Rust" else f"extern {tagged(header['abi'])[0]}",
            f"fn{scope.declared(generics)}({', '.join(inputs)})",
            "" if output == "()" else f"-> {output}",
            scope.where(generics),
        )


def sum_of(bounds: Iterable[str]) -> str:
    """Joins bounds in the order of their names. Their modules do not count, because a trait may move."""
    return " + ".join(sorted(filter(None, bounds), key=lambda bound: bound.split("<")[0].split("::")[-1]))
