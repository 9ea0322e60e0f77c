"""Checks that the manual's page of clients has the limits in table.py. With UPDATE=1, it rewrites the page. Run from the repository's root."""

import os
import re
import sys
from pathlib import Path

from table import CLIENTS, TABLE

PAGES = (Path("docs/develop/clients.md"), Path("docs/develop/clients.zh-CN.md"))
BLOCK = re.compile(r"(?<=<!-- differences -->\n).*?(?=<!-- end -->)", re.DOTALL)


def markdown(language: int) -> str:
    lines = [("", *CLIENTS.values()), ("---",) * (len(CLIENTS) + 1)]
    for suite in TABLE.values():
        for name, row in suite.items():
            if row.limits:
                assert row.title, f"the row {name} has limits, and no title for the manual"
                line = (row.title[language], *(row.expected(client).value[language] for client in CLIENTS))
                if line not in lines:
                    lines.append(line)
    return "".join(f"| {' | '.join(line)} |\n".replace("|  |", "| |") for line in lines)


def main() -> int:
    faults = []
    for language, page in enumerate(PAGES):
        if os.getenv("UPDATE"):
            page.write_text(BLOCK.sub(markdown(language), page.read_text(encoding="utf-8")), encoding="utf-8")
        if BLOCK.findall(page.read_text(encoding="utf-8")) != [markdown(language)]:
            faults.append(f"{page}: its table of differences is not that of table.py; run {sys.argv[0]} with UPDATE=1")
    print(*faults, f"{len(faults)} faults in the clients' differences", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
