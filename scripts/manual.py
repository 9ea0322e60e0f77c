"""Checks the manual's length, table of contents and translations. Run from the repository's root."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

WORD_LIMIT = 20_000
UNLIMITED_FOLDERS = ("reference", "internals")
TRANSLATED_FOLDERS = ("start", "develop")
CHINESE = ".zh-CN.md"
SHELL_BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)
COMMENT = re.compile(r"(?:^| +)# .*", re.MULTILINE)


def commands_of(text: str) -> list[str]:
    return [COMMENT.sub("", block) for block in SHELL_BLOCK.findall(text)]


def faults_of(pages: dict[str, str]) -> Iterator[str]:
    """Takes the text of each page, by its path within the manual."""
    words = sum(len(text.split()) for path, text in pages.items() if not path.startswith(UNLIMITED_FOLDERS))
    if words >= WORD_LIMIT:
        yield f"the task pages have {words} words and must stay under {WORD_LIMIT}; move details to the reference"
    for path, text in pages.items():
        if path == "README.md" or path.endswith(CHINESE):
            continue
        if f"]({path})" not in pages["README.md"]:
            yield f"{path} is not in the table of contents"
        if path.startswith(TRANSLATED_FOLDERS):
            translation = path.removesuffix(".md") + CHINESE
            if translation not in pages:
                yield f"{translation} is missing"
            elif commands_of(pages[translation]) != commands_of(text):
                yield f"{translation} has other commands than {path}"


def main() -> int:
    root = Path("docs")
    pages = {str(page.relative_to(root)): page.read_text(encoding="utf-8") for page in sorted(root.rglob("*.md"))}
    faults = list(faults_of(pages))
    if not pages:
        faults.append("found no pages in docs/; run this from the repository's root")
    print(*faults, f"{len(faults)} faults in the manual's {len(pages)} pages", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
