"""The items of a workspace, and the paths by which other crates can name them."""

from __future__ import annotations

from collections.abc import Iterator

from .rustdoc import Json

TYPES = ("struct", "enum", "union", "trait")
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the contents of a serialised Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Item:
    """An item of the workspace. Ids in `inner` are valid only within `crate`."""

    def __init__(self, crate: str, raw: Json) -> None:
        self.crate = crate
        self.name: str = raw["name"]
        self.kind, self.inner = tagged(raw["inner"])
        self.public: bool = raw["visibility"] == "public" or self.kind == "variant"
        self.exhaustive = "non_exhaustive" not in raw["attrs"]


def foreign_name(path: list[str]) -> str:
    """A name for an item of a dependency. It omits inner modules, which are often private and may change."""
    if path[0] not in ("std", "core", "alloc"):
        return f"{path[0]}::{path[-1]}"
    module, name = path[:2][-1], path[-1]
    return name if module in (name.lower(), "marker") else f"{module}::{name}"


class Workspace:
    def __init__(self, crates: dict[str, Json]) -> None:
        self.crates = crates
        self.items = {
            (name, raw["id"]): Item(name, raw)
            for name, crate in crates.items()
            for raw in crate["index"].values()
            if raw["crate_id"] == 0
        }
        self.definitions = {
            (item.kind, *summary["path"]): item
            for (name, number), item in self.items.items()
            if (summary := crates[name]["paths"].get(str(number)))
        }
        self.exports = [
            export for name, crate in crates.items() for export in self.walk(name, self.items[name, crate["root"]], ())
        ]
        # One name for each type: its shortest public path, preferably in its own crate. A signature can also expose
        # a type that has no public path. That type is named by its definition, as in `a_crate::_::module::Type`.
        self.names: dict[Item, str] = {}
        types = [(path, item) for path, item in self.exports if item.kind in TYPES]
        types.sort(key=lambda export: (export[0].split("::")[0] != export[1].crate, export[0].count("::"), export[0]))
        for path, item in types:
            self.names.setdefault(item, path)
        for (kind, crate_name, *rest), item in self.definitions.items():
            if kind in TYPES and item.public:
                self.names.setdefault(item, "::".join([crate_name, "_", *rest]))

    def find(self, crate: str, number: int) -> Item:
        """The item that an id in the JSON of `crate` refers to. An item of a dependency has the kind "foreign"."""
        if item := self.items.get((crate, number)):
            return item
        summary = self.crates[crate]["paths"][str(number)]
        foreign = {"name": foreign_name(summary["path"]), "inner": "foreign", "visibility": "public", "attrs": []}
        return self.definitions.get((summary["kind"], *summary["path"])) or Item(crate, foreign)

    def children(self, parent: Item, numbers: list[int]) -> list[Item]:
        return [self.items[parent.crate, number] for number in numbers]

    def members(self, module: Item, importers: tuple[Item, ...] = ()) -> dict[tuple[str, str], Item]:
        """What `use module::*` gives another crate, by name and namespace."""
        if module.kind == "foreign":
            return {("*", module.name): module}
        globbed: dict[tuple[str, str], Item] = {}
        named: dict[tuple[str, str], Item] = {}
        for item in self.children(module, module.inner["variants" if module.kind == "enum" else "items"]):
            if item.kind == "use" and item.public:
                target = self.find(item.crate, item.inner["id"])
                if not item.inner["is_glob"]:
                    named[item.inner["name"], NAMESPACES.get(target.kind, "type")] = target
                elif target not in importers:
                    globbed |= self.members(target, (*importers, module))
            elif item.name:
                named[item.name, NAMESPACES.get(item.kind, "type")] = item
        # A named item shadows a glob import even if it is private.
        return {key: item for key, item in (globbed | named).items() if item.public}

    def walk(self, path: str, item: Item, parents: tuple[Item, ...]) -> Iterator[tuple[str, Item]]:
        yield path, item
        if item.kind == "module" and item not in parents:
            for (name, _), member in self.members(item).items():
                yield from self.walk(f"{path}::{name}", member, (*parents, item))
