"""Reports the parts of a test filter that selected no test. Test runners accept a wrong name if it stands among right ones.

usage: selection.py surefire|pattern|names FILTER, with the tests that ran on standard input, one a line.
"""

import re
import sys
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

# Escapes, character classes, counts and flags of a regular expression; and all of a pytest expression from its first negation on.
NOT_NAMES = re.compile(r"\\.|\[.*?\]|\{.*?\}|\(\?\w*|\b(?:and|or)\b|\bnot\b.*")


def unused_by_surefire(wanted: str, ran: Sequence[str]) -> Iterator[str]:
    """The filter is that of -Dtest, such as `SendTest#one+two*,Pu*Test`. A test is `package.Class#method`."""
    tests = [re.split(r"[^\w.]", test)[:2] for test in ran]
    for term in re.sub(r"%regex\[.*?\](?=,|$)", "", wanted).replace(" ", "").split(","):
        if not term or term.startswith("!"):
            continue
        path, _, methods = term.partition("#")
        classes = re.sub(r"^\*\*/|\.(java|class)$", "", path).replace("/", ".") or "*"
        found = [method for name, method in tests if fnmatchcase(f".{name}", f"*.{classes}")]
        for method in methods.split("+"):
            if not any(fnmatchcase(one, method.partition("[")[0] or "*") for one in found):
                yield f"{path}#{method}" if method else path


def unused_by_pattern(wanted: str, ran: Sequence[str]) -> Iterator[str]:
    """The filter is that of `go test -run` or `pytest -k`. Each of its words must be part of a test's name."""
    for word in re.findall(r"\w+", NOT_NAMES.sub(" ", wanted)):
        if not any(word.lower() in test.lower() for test in ran):
            yield word


def unused_by_names(wanted: str, ran: Sequence[str]) -> Iterator[str]:
    """The filter is whole names with commas between them."""
    return (name for name in wanted.split(",") if name and name not in ran)


SYNTAXES = {"surefire": unused_by_surefire, "pattern": unused_by_pattern, "names": unused_by_names}


def main() -> int:
    syntax, wanted = sys.argv[1:]
    unused = list(SYNTAXES[syntax](wanted, sys.stdin.read().splitlines()))
    for part in unused:
        print(f"FAIL  '{part}' selects no test")
    return int(bool(unused))


if __name__ == "__main__":
    sys.exit(main())
