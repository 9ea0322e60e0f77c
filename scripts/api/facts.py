"""Lists what a program can rely on in a workspace's API, as facts that a compatible change keeps true."""

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from .items import TYPES, Item, Workspace, tagged
from .signatures import PRIVATE, Scope, angled, parameters, words

PATH = re.compile(r"\w+(?:::\w+)+")
AUTO_TRAITS = ("Send", "Sync", "Unpin")
# A program on stable Rust cannot usefully depend on these.
IGNORED_TRAITS = ("StructuralPartialEq", "clone::TrivialClone", "ops::Drop")


class Fact(NamedTuple):
    """An aspect of an item, such as `.field`, `::method`, `literal` or `impl Clone`, and its type or contents."""

    aspect: str
    value: str = ""

    def __str__(self) -> str:
        return f"{self.aspect} = {self.value}" if self.value else self.aspect

    def is_lost_by_alias(self) -> bool:
        """A type alias can neither import an enum's variants nor construct a tuple struct or a unit struct."""
        return self.aspect == "enum" or (self.aspect == "literal" and not self.value.startswith("{"))

    def implies(self, other: "Fact") -> bool:
        if self.aspect == other.aspect == "required":  # a trait's item may gain a default
            return set(self.value.split()) <= set(other.value.split())
        return self == other


def fields(scope: Scope, item: Item) -> tuple[str, list[Item]]:
    """The form of a struct, union or variant, as a format string, and its fields."""
    kind, inner = tagged(item.inner.get("kind", {"plain": item.inner}))
    if inner is None:
        return "unit", []
    if kind == "tuple":
        return "({})", scope.workspace.children(item, inner)
    return "{{{}}}", sorted(scope.workspace.children(item, inner["fields"]), key=lambda field: field.name)


def struct_facts(scope: Scope, item: Item) -> Iterator[Fact]:
    form, members = fields(scope, item)
    yield from (Fact(f".{field.name}", scope.type(field.inner)) for field in members if field.public)
    if item.exhaustive and all(field.public for field in members):
        yield Fact("literal", form.format(" ".join(field.name for field in members)))


def enum_facts(scope: Scope, item: Item) -> Iterator[Fact]:
    variants = scope.workspace.children(item, item.inner["variants"])
    if item.exhaustive:
        yield Fact("variants", " ".join(sorted(variant.name for variant in variants)))
    for variant in variants:
        name, (form, members) = f"::{variant.name}", fields(scope, variant)
        if variant.exhaustive:
            yield Fact(name, form.format(", ".join(f"{field.name}: {scope.type(field.inner)}" for field in members)))
        else:
            yield Fact(name, "non_exhaustive")
            yield from (Fact(f"{name}.{field.name}", scope.type(field.inner)) for field in members)
        if discriminant := variant.inner["discriminant"]:
            yield Fact(f"{name} discriminant", discriminant["value"])


def trait_facts(scope: Scope, item: Item) -> Iterator[Fact]:
    members = scope.workspace.children(item, item.inner["items"])
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
    yield Fact("required", " ".join(sorted(one.name for one in members if not one.inner[default[one.kind]])))
    yield Fact("supertraits", scope.bounds(item.inner["bounds"]))
    yield Fact("unsafe" if item.inner["is_unsafe"] else "safe")
    if item.inner["is_dyn_compatible"]:
        yield Fact("dyn")
    for member in members:
        yield from value_facts(scope, f"::{member.name}", member)


def value_facts(scope: Scope, aspect: str, item: Item) -> Iterator[Fact]:
    match item.kind:
        case "function":
            yield Fact(aspect, scope.function(item.inner))
            if item.inner["header"]["is_const"]:
                yield Fact(f"{aspect} const")
        case "constant" | "static" | "assoc_const":
            yield Fact(aspect, words("mut" if item.inner.get("is_mutable") else "", scope.type(item.inner["type"])))
        case "assoc_type":
            yield Fact(aspect, words("type", scope.entering(item.inner["generics"]).bounds(item.inner["bounds"])))
        case "foreign":
            yield Fact("type", item.name)
        case _:
            yield Fact(aspect)


def impl_facts(workspace: Workspace, block: Item) -> Iterator[tuple[str, Fact]]:
    """The facts of an impl block, each with the first type or trait of the workspace that its header names."""
    generics, members = block.inner["generics"], workspace.children(block, block.inner["items"])
    scope = Scope(workspace, block.crate).entering(generics)
    target = scope.type(block.inner["for"])
    scope = scope.binding({"Self": target})
    trait = scope.path(block.inner["trait"]) if block.inner["trait"] else ""
    owner = next((path for path in PATH.findall(f"{target} {trait}") if path.split("::")[0] in workspace.crates), None)
    if owner is None or PRIVATE in target + trait or trait in IGNORED_TRAITS:
        return
    if block.inner["is_synthetic"]:
        if trait in AUTO_TRAITS:
            yield owner, Fact(f"impl {trait}")
        return
    condition = words("" if target == owner else f"for {target}", scope.where(generics))
    if trait:
        types = sorted(f"{one.name}={scope.type(one.inner['type'])}" for one in members if one.kind == "assoc_type")
        yield owner, Fact(f"impl {trait}", words(*types, condition))
        return
    for member in members:
        if member.public:
            for aspect, value in value_facts(scope, f"::{member.name}", member):
                yield owner, Fact(aspect, words(value, condition))


def type_facts(workspace: Workspace, item: Item) -> Iterator[Fact]:
    generics = item.inner["generics"]
    scope = Scope(workspace, item.crate).entering(generics)
    if item.kind != "trait":
        scope = scope.binding({"Self": workspace.names[item] + scope.declared(generics)})
    lifetimes = ["'_" for param in generics["params"] if "lifetime" in param["kind"]]
    types = [
        scope.bound[name] + (f"={scope.default(param)}" if param["default"] else "")
        for name, param in parameters(generics).items()
    ]
    yield Fact(item.kind, words(angled(lifetimes + types), scope.where(generics)))
    yield from {"enum": enum_facts, "trait": trait_facts}.get(item.kind, struct_facts)(scope, item)


class Api:
    def __init__(self, workspace: Workspace) -> None:
        # A type's members are listed only under its name. Its other paths have one fact: `type = name`, or
        # `alias = name` for a type alias that offers less than a re-export would.
        self.facts: dict[str, set[Fact]] = defaultdict(set)
        # For every path of a type, how signatures write that type.
        self.types = {name: name for name in workspace.names.values()}
        for item, name in workspace.names.items():
            self.facts[name].update(type_facts(workspace, item))
        for item in workspace.items.values():
            if item.kind == "impl" and not item.inner["blanket_impl"] and not item.inner["is_negative"]:
                for owner, fact in impl_facts(workspace, item):
                    self.facts[owner].add(fact)
        for path, item in workspace.exports:
            scope = Scope(workspace, item.crate)
            if item.kind in TYPES:
                self.types[path] = workspace.names[item]
            elif item.kind == "type_alias":
                scope = scope.entering(item.inner["generics"])
                self.types[path] = scope.type(item.inner["type"]).removesuffix(scope.declared(item.inner["generics"]))
                if any(fact.is_lost_by_alias() for fact in self.facts.get(self.types[path], ())):
                    self.facts[path].add(Fact("alias", self.types[path]))
            else:
                self.facts[path].update(value_facts(scope, item.kind, item))
        for path, name in self.types.items():
            if path != name and Fact("alias", name) not in self.facts[path]:
                self.facts[path].add(Fact("type", name))

    def reachable(self) -> set[str]:
        """The public paths, and the names of the types that only their signatures expose."""
        found = {path for path in self.facts if "::_::" not in path}
        todo = list(found)
        while todo:
            named = {path for fact in self.facts[todo.pop()] for path in PATH.findall(fact.value)}
            new = (named & self.facts.keys()) - found
            found |= new
            todo += new
        return found

    def name_now(self, path: str) -> str:
        """The current name of the type that a release called `path`. Any other path is returned unchanged."""
        if path in self.types or "::_::" not in path:
            return self.types.get(path, path)
        # No re-export leads to a type that had no public path and has moved, so look for its name in its crate.
        crate, *_, name = path.split("::")
        namesakes = [one for one in self.types if one.startswith(f"{crate}::") and one.endswith(f"::{name}")]
        return self.types[min(namesakes, key=lambda one: ("::_::" not in one, one))] if namesakes else path

    def translate(self, released: Fact) -> Fact:
        return Fact(*(PATH.sub(lambda path: self.name_now(path[0]), part) for part in released))

    def offered(self, path: str) -> set[Fact]:
        """All that holds for `path`, also through re-exports, aliases and `Deref`."""
        name = self.name_now(path)
        facts = self.facts.get(path, set()) | self.with_deref(name, ())
        if Fact("alias", name) in facts:
            return {fact for fact in facts if not fact.is_lost_by_alias()}
        if name in self.types:
            facts |= {Fact("type", name), Fact("alias", name)}
        return facts

    def with_deref(self, name: str, outer: tuple[str, ...]) -> set[Fact]:
        """Adds the methods of the `Deref` target. Its fields do not count: they cannot be moved or destructured."""
        own = self.facts.get(name, set())
        values = dict(own)
        target = PATH.match(values.get("impl ops::Deref", "").removeprefix("Target="))
        if target is None or name in outer:
            return own
        receivers = ("(&self", "(&mut self") if "impl ops::DerefMut" in values else ("(&self",)
        return own | {
            fact
            for fact in self.with_deref(target[0], (*outer, name))
            if fact.aspect not in values and any(one in fact.value for one in receivers)
        }
