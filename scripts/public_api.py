"""Checks that the library crates still offer the public API of every release. Run from the repository's root.

scripts/api/releases/ has a snapshot of each release, without the facts that earlier snapshots already state.
scripts/api/exceptions.txt lists what could not be kept. Items marked #[doc(hidden)] count as public.

Not compared: lifetimes other than 'static, values of constants, rules of macros, implicit discriminants, the versions
of dependencies, and whether a returned future or other `impl Trait` is Send without saying so.
"""

import argparse
import sys
from collections.abc import Iterator
from pathlib import Path

from api.facts import Api, Fact
from api.items import Workspace
from api.rustdoc import CannotCheck, document

RELEASES = Path("scripts/api/releases")
EXCEPTIONS = Path("scripts/api/exceptions.txt")
INDENT = "  "


def read_outline(file: Path) -> dict[str, list[str]]:
    """Each line that starts at the margin, with the indented lines below it. `#` starts a comment line."""
    outline: dict[str, list[str]] = {}
    below: list[str] | None = None
    for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        if not line.startswith(INDENT):
            below = outline.setdefault(line, [])
        elif below is None:
            raise CannotCheck(f"{file}:{number}: an indented line must follow a line that starts at the margin")
        else:
            below.append(line.strip())
    return outline


def released() -> Iterator[tuple[str, str, list[Fact]]]:
    """The release, path and facts of every entry in the snapshots."""
    for file in sorted(RELEASES.glob("*.txt")):
        for path, lines in read_outline(file).items():
            yield file.stem, path, [Fact(*line.split(" = ", 1)) for line in lines]


def record(api: Api, release: str) -> None:
    file = RELEASES / f"{release}.txt"
    if file.exists():
        raise CannotCheck(f"{file} exists; the snapshot of a release never changes")
    paths: set[str] = set()
    known: set[tuple[str, Fact]] = set()
    for _, path, facts in released():
        paths.add(path)
        known |= {(path, api.translate(fact)) for fact in facts}
        # A renamed type's old path guards its members, but would not notice if the new name became an alias.
        known |= {(api.name_now(path), api.translate(fact)) for fact in facts if not fact.is_lost_by_alias()}
    lines = [f"# Written by `scripts/public_api.py --record {release}`. Do not edit."]
    for path in sorted(api.reachable()):
        new = sorted(f"{INDENT}{fact}" for fact in api.facts[path] if (path, fact) not in known)
        if new or path not in paths:
            lines += [path, *new]
    file.write_text("\n".join(lines) + "\n", encoding="utf-8")
    print(f"wrote {file}")


def breaks(api: Api) -> Iterator[tuple[str, str]]:
    """Each released fact that no longer holds: its key for the exceptions file, and what happened to it."""
    for release, path, facts in released():
        offered = api.offered(path)
        if not offered:
            yield f"{release} {path}", "removed"
            continue
        for fact in facts:
            wanted = api.translate(fact)
            current = sorted(one for one in offered if one.aspect == wanted.aspect)
            if not any(one.implies(wanted) for one in current):
                change = ["changed" if current else "removed", f"was: {wanted}", *(f"now: {one}" for one in current)]
                yield f"{release} {path} {fact.aspect}", f"\n{INDENT}".join(change)


def check(api: Api) -> list[str]:
    if not any(released()):
        raise CannotCheck(f"no snapshots in {RELEASES}; run this from the repository's root")
    broken, exceptions = list(breaks(api)), read_outline(EXCEPTIONS)
    faults = [f"{key}: {change}" for key, change in broken if key not in exceptions]
    faults += [f"{EXCEPTIONS}: stale exception: {key}" for key in sorted(exceptions.keys() - dict(broken).keys())]
    faults += [f"{EXCEPTIONS}: no replacement given for {key}" for key, advice in exceptions.items() if not advice]
    return faults


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--record", metavar="RELEASE", help="save the API of the working tree as that of a new release")
    release = parser.parse_args().record
    try:
        api = Api(Workspace(document()))
        if release:
            record(api, release)
            return 0
        faults = check(api)
    except (CannotCheck, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    print(*faults, f"{len(faults)} faults in the public API", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
