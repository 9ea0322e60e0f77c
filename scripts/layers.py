"""Checks the imports of every crate, without compiling. Run from the repository's root.

- A module whose opening comment says that its modules are "listed from the lowest" allows imports only downward in that list.
- The modules of a folder have no import cycle. A module includes its submodules, which may use their parents' items.
"""

import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

Module = tuple[str, ...]

LAYERED = "listed from the lowest"
# ARCHITECTURE.md promises the layers of these modules, so rewording their comments must not end the check.
MUST_BE_LAYERED = ("broker/src/lib.rs", "broker/src/delivery/mod.rs", "broker/src/replication/mod.rs", "store-uring/src/lib.rs", "gateway/src/lib.rs", "bench-harness/src/lib.rs")
NOT_CODE = re.compile(r"""//[^\n]*|/\*.*?\*/|\bb?r(\#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""", re.DOTALL)
TOKEN = re.compile(r"\bmod\s+(?P<inline>\w+)\s*\{|(?P<path>(?<![\w:])(?:crate|super)\s*::)|[{}]")
MOD_LINE = re.compile(r"^(?:pub(?:\(\w+\))? )?mod (\w+);", re.MULTILINE)
SEGMENT = re.compile(r"\s*(\w+|\*)(?:\s+as\s+\w+)?\s*(::)?\s*")


class Import(NamedTuple):
    place: str
    source: Module
    target: Module


def code_of(text: str) -> str:
    """The text without comments and literals, with the same line numbers."""
    return NOT_CODE.sub(lambda found: "\n" * found[0].count("\n"), text)


def tree_at(code: str, at: int) -> tuple[list[Module], int]:
    """The paths of the use tree or plain path that starts at `at`, and where it ends."""
    if code[at] == "{":
        paths: list[Module] = []
        at += 1
        while code[at] != "}":
            if code[at] == "," or code[at].isspace():
                at += 1
            else:
                more, at = tree_at(code, at)
                paths += more
        return paths, at + 1
    segment = SEGMENT.match(code, at)
    if segment is None:  # the generic arguments behind a path
        return [()], at
    rest, end = tree_at(code, segment.end()) if segment[2] else ([()], segment.end())
    return [(segment[1], *path) for path in rest], end


def resolve(path: Module, module: Module) -> Module:
    for segment in path:
        if segment == "crate":
            module = ()
        elif segment == "super":
            module = module[:-1]
        elif segment != "self":
            module = (*module, segment)
    return module


def imports_of(name: str, module: Module, code: str) -> Iterator[Import]:
    blocks: list[str | None] = []
    at = 0
    while token := TOKEN.search(code, at):
        at = token.end()
        if token["path"]:
            paths, at = tree_at(code, token.start())
            place = f"{name}:{line_of(code, token.start())}"
            here = (*module, *filter(None, blocks))
            yield from (Import(place, module, resolve(path, here)) for path in paths)
        elif token[0] == "}":
            blocks.pop()
        else:
            blocks.append(token["inline"])


def line_of(code: str, at: int) -> int:
    return code.count("\n", 0, at) + 1


def module_of(name: str) -> Module:
    parts = name.removesuffix(".rs").split("/")
    return tuple(parts[:-1] if parts[-1] == "mod" or parts in (["lib"], ["main"]) else parts)


def upward(one: Import, orders: dict[Module, list[str]]) -> str | None:
    for parent, order in orders.items():
        depth = len(parent)
        ends = [path[depth] for path in (one.source, one.target) if path[:depth] == parent and len(path) > depth]
        if len(ends) == 2 and set(ends) <= set(order) and order.index(ends[0]) < order.index(ends[1]):
            return f"{one.place}: layer {ends[0]} imports the higher layer {ends[1]}"
    return None


def sibling_imports(imports: list[Import], modules: set[Module]) -> dict[Module, dict[Module, str]]:
    """For each module, the siblings that it or its submodules import, with the place of the first such import."""
    edges: dict[Module, dict[Module, str]] = {module: {} for module in modules}
    for one in imports:
        for depth in range(1, len(one.source) + 1):
            source, target = one.source[:depth], one.target[:depth]
            if source != target:
                if len(target) == depth and target in modules:
                    edges[source].setdefault(target, one.place)
                break
    return edges


def cycles(edges: dict[Module, dict[Module, str]]) -> Iterator[str]:
    @cache
    def reached(start: Module) -> set[Module]:
        seen, todo = {start}, [start]
        while todo:
            new = edges[todo.pop()].keys() - seen
            seen |= new
            todo += new
        return seen

    for source in sorted(edges):
        cycle = sorted(module for module in reached(source) if source in reached(module))
        names = ", ".join(module[-1] for module in cycle)
        for target, place in edges[source].items():
            if target in cycle:
                yield f"{place}: {source[-1]} imports {target[-1]}, in a cycle between {names}"


def check(sources: dict[str, str]) -> list[str]:
    """The faults of one crate, given its files by their paths below src/."""
    codes = {name: code_of(text) for name, text in sources.items()}
    orders = {module_of(name): MOD_LINE.findall(code) for name, code in codes.items() if LAYERED in sources[name]}
    imports = [one for name, code in codes.items() for one in imports_of(name, module_of(name), code)]
    faults = [fault for one in imports if (fault := upward(one, orders))]
    modules = {module[:depth] for module in map(module_of, codes) for depth in range(1, len(module) + 1)}
    # Among layers every cycle has an upward import, which is reported above and names the culprit.
    faults += cycles(sibling_imports([one for one in imports if not upward(one, orders)], modules))
    return list(dict.fromkeys(faults))


def main() -> int:
    faults = [
        f'{path}: no such file, or its opening comment lacks the words "{LAYERED}"'
        for path in map(Path, MUST_BE_LAYERED)
        if not path.exists() or LAYERED not in path.read_text(encoding="utf-8")
    ]
    for src in sorted(manifest.parent / "src" for pattern in ("*/Cargo.toml", "*/*/Cargo.toml") for manifest in Path().glob(pattern)):
        sources = {str(path.relative_to(src)): path.read_text(encoding="utf-8") for path in sorted(src.rglob("*.rs"))}
        faults += [f"{src}/{fault}" for fault in check(sources)]
    print(*faults, f"{len(faults)} faults in imports", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
