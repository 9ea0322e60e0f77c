"""Checks the links of Markdown files, and the manual's pages that sources, errors and alerts name.

Run from the repository's root.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

FENCED = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\((?!\w+:)([^)#]*)(?:#([^)]*))?\)")
SOURCE_PATH = re.compile(r"`((?:[\w-]+/){1,2}(?:src|tests|interop)/[\w./-]*)`")
MANUAL_PATH = re.compile(r"\b(docs/[\w./-]+\.md)(?:#([\w-]+))?")
# The tests of these scripts name pages that do not exist.
SCRIPT_TESTS = "scripts/test_*.py"


def prose_of(page: Path) -> str:
    return FENCED.sub("", page.read_text(encoding="utf-8"))


def anchors_of(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)", prose_of(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def faults_of_link(origin: Path, target: Path, anchor: str) -> Iterator[str]:
    if not target.exists():
        yield f"{origin}: the link to {target} leads nowhere"
    elif anchor and anchor not in anchors_of(target):
        yield f"{origin}: {target.name} has no heading for #{anchor}"


def faults_of_source(source: Path, root: Path) -> Iterator[str]:
    for path, anchor in MANUAL_PATH.findall(source.read_text(encoding="utf-8")):
        yield from faults_of_link(source, root / path, anchor)


def faults_of(page: Path) -> Iterator[str]:
    text = prose_of(page)
    for path, anchor in LINK.findall(text):
        yield from faults_of_link(page, page.parent / path if path else page, anchor)
    for path in SOURCE_PATH.findall(text):
        if not Path(path).exists() and not (page.parent / path).exists():
            yield f"{page}: {path} does not exist"


def files_from_git(*words: str) -> list[Path]:
    listing = subprocess.run(["git", *words], check=True, capture_output=True, text=True).stdout
    return [Path(line) for line in listing.splitlines()]


def main() -> int:
    pages = files_from_git("ls-files", "--cached", "--others", "--exclude-standard", "*.md")
    sources = files_from_git("grep", "--untracked", "-Il", "docs/", "--", ":!*.md", f":!{SCRIPT_TESTS}")
    faults = [fault for page in pages for fault in faults_of(page)]
    faults += [fault for source in sources for fault in faults_of_source(source, Path())]
    if not pages:
        faults.append("found no Markdown files; run this from the repository's root")
    print(*faults, f"{len(faults)} faults in the links of {len(pages)} pages and {len(sources)} other files", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
