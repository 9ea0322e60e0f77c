"""Checks that each code block in docs/develop is an excerpt of a file in examples/. Run from the repository's root.

An excerpt is a run of whole lines, which may be indented differently as a whole.
"""

import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from textwrap import dedent

BLOCK = re.compile(r"^ *(?P<fence>```+|~~~+)[^\n]*\n(?P<code>.*?)(?:^ *(?P=fence)|\Z)", re.MULTILINE | re.DOTALL)


def is_excerpt(code: str, source: str) -> bool:
    wanted = dedent(code).splitlines()
    lines = source.splitlines(keepends=True)
    runs = ("".join(lines[start : start + len(wanted)]) for start in range(len(lines)))
    return any(dedent(run).splitlines() == wanted for run in runs)


def stray_blocks(page: str, sources: Sequence[str]) -> Iterator[int]:
    """Yields the line number of each code block that no source contains."""
    for block in BLOCK.finditer(page):
        if not any(is_excerpt(block["code"], source) for source in sources):
            yield page.count("\n", 0, block.start()) + 1


def files_matching(*patterns: str) -> dict[str, str]:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", *patterns]
    names = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
    return {name: Path(name).read_text(encoding="utf-8") for name in names if Path(name).exists()}


def main() -> int:
    # No test runs the code in a Markdown file, so it is not a source.
    sources = list(files_matching("examples", ":!*.md").values())
    pages = files_matching("docs/develop/*.md")
    faults = [
        f"{name}:{line}: this code block is not an excerpt of a file in examples/"
        for name, page in pages.items()
        for line in stray_blocks(page, sources)
    ]
    if not any(map(BLOCK.search, pages.values())):
        faults.append("found no code blocks in docs/develop; run this from the repository's root")
    print(*faults, f"{len(faults)} faults in the code blocks of {len(pages)} pages", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
