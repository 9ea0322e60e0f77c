"""Checks the files that git does not ignore for faults that no compiler reports. Run from the repository's root.

It finds Rust files that no `mod` line names, a crate's second integration-test binary, leftovers, overlong sources,
examples in doc comments, types that only glibc has, and commit hashes in Markdown.
"""

import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

Files = Mapping[str, str]
"""The text of each file, by its path from the repository's root."""

SUFFIXES = (".rs", ".java", ".go", ".sh", ".toml", ".md", ".xml", ".conf", ".py", ".js", ".yaml", ".yml")
SOURCE = re.compile(r"(?:[^/]+/){1,2}src/.+\.rs")
MODULE = re.compile(r"(?P<root>(?:[^/]+/){1,2}(?:src|tests/integration))/(?P<module>.+?)(?:/mod)?\.rs")
TEST_BINARY = re.compile(r"(?P<crate>[^/]+(?:/[^/]+)?)/tests/[^/]+(?:/main)?\.rs")
SOURCE_LINES_MAX = 1000
DOC_FENCE = re.compile(r"^ *//[/!] *```(.*)", re.MULTILINE)
GLIBC_TYPE = re.compile(r"\blibc::__\w+_t\b")
GLIBC_ONLY = '#[cfg(target_env = "gnu")]'
LEFTOVERS = {
    "a leftover macro": re.compile(r"\b(todo|unimplemented|dbg)!\s*[(\[{]"),
    "a leftover note": re.compile(r"\b(TODO|FIXME|XXX)\b"),
    # /home/mq is the example that the tests use.
    "a path of one machine": re.compile(r"(?<![\w.])/(home|Users|root)/(?!mq\b)\w+"),
}
MAY_NAME_LEFTOVERS = ("scripts/tree.py", "scripts/test_tree.py")
# A letter and a digit are required, so that numbers and words pass. A message id or an MD5 digest has 32 characters.
COMMIT_HASH = re.compile(r"\b(?!ed25519\b)(?=\d*[a-f])(?=[a-f]*\d)(?:[0-9a-f]{7,12}|[0-9a-f]{40})\b")
MAY_NAME_COMMITS = ("CHANGELOG.md", "uringmq/tests/fixtures/README.md")


def undeclared_modules(files: Files) -> Iterator[str]:
    for path in files:
        match = MODULE.fullmatch(path)
        if not match or match["module"] in ("lib", "main") or match["module"].startswith("bin/"):
            continue
        parent, _, name = match["module"].rpartition("/")
        parent_files = (f"{parent}/mod.rs", f"{parent}.rs") if parent else ("lib.rs", "main.rs")
        places = [f"{match['root']}/{file}" for file in parent_files]
        declaration = re.compile(rf"\bmod\s+{name}\s*;")
        if not any(declaration.search(files.get(place, "")) for place in places):
            yield f"{path}: no mod line in {' or '.join(places)}"


def extra_test_binaries(files: Files) -> Iterator[str]:
    crates = {path: match["crate"] for path in files if (match := TEST_BINARY.fullmatch(path))}
    counts = Counter(crates.values())
    for path, crate in crates.items():
        if counts[crate] > 1:
            yield f"{path}: a crate has one integration-test binary; make the others its modules"


def leftovers(files: Files) -> Iterator[str]:
    for path, text in files.items():
        if path in MAY_NAME_LEFTOVERS:
            continue
        for number, line in enumerate(text.splitlines(), 1):
            for what, pattern in LEFTOVERS.items():
                if pattern.search(line):
                    yield f"{path}:{number}: {what}: {line.strip()[:100]}"


def commit_hashes(files: Files) -> Iterator[str]:
    for path, text in files.items():
        if not path.endswith(".md") or path in MAY_NAME_COMMITS:
            continue
        for number, line in enumerate(text.splitlines(), 1):
            if match := COMMIT_HASH.search(line):
                yield f"{path}:{number}: the commit hash {match[0]}; name the release by its version"


def overlong_sources(files: Files) -> Iterator[str]:
    for path, text in files.items():
        if SOURCE.fullmatch(path) and len(text.splitlines()) > SOURCE_LINES_MAX:
            yield f"{path}: over {SOURCE_LINES_MAX} lines"


def doc_examples(files: Files) -> Iterator[str]:
    """No stage runs doc tests, which would start rustdoc for every crate."""
    for path, text in files.items():
        languages = DOC_FENCE.findall(text)[::2]
        if SOURCE.fullmatch(path) and any(language != "text" for language in languages):
            yield f"{path}: no stage runs an example in a doc comment; write a test, or mark the block as text"


def glibc_types(files: Files) -> Iterator[str]:
    """No stage builds for musl, whose bindings lack them."""
    for path, text in files.items():
        lines = text.splitlines()
        for number, (above, line) in enumerate(zip(["", *lines], lines, strict=False), 1):
            if SOURCE.fullmatch(path) and GLIBC_TYPE.search(line) and above.strip() != GLIBC_ONLY:
                yield f"{path}:{number}: a type that musl lacks; put {GLIBC_ONLY} above it"


def faults_of(files: Files) -> list[str]:
    checks = (undeclared_modules, extra_test_binaries, leftovers, commit_hashes, overlong_sources, doc_examples, glibc_types)
    return [fault for check in checks for fault in check(files)]


def main() -> int:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
    paths = [Path(name) for name in names if name.endswith(SUFFIXES)]
    # Git still lists a file whose deletion is not staged.
    files = {str(path): path.read_text(encoding="utf-8") for path in paths if path.exists()}
    faults = faults_of(files)
    if not any(map(SOURCE.fullmatch, files)):
        faults.append("found no Rust sources; run this from the repository's root")
    print(*faults, f"{len(faults)} faults in {len(files)} files", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
