"""Runs one test binary, and reports its CPU time as an event. rust_tests.py gives it to cargo as the runner.

Rust's test harness filters by substring, so `cluster::` also selects `grpc::cluster::`, and the unit tests of any module with that name.
This script selects top-level modules of the integration tests exactly: it lists the tests, and passes their whole names.
With BY_MODULE=1, each of those modules runs in a process of its own, so that it has its own CPU time.
"""

import argparse
import json
import os
import resource
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

INTEGRATION = "integration"
# How the harness begins each of its events.
EVENT_START = '{ "type": '


def module_of(test: str) -> str:
    return test.partition("::")[0]


def add_selection(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--module", action="append", default=[], help="run only this top-level module of the integration tests")
    parser.add_argument("--skip-module", action="append", default=[], help="leave out this one")


def listed_tests(binary: str, arguments: list[str]) -> list[str]:
    """The tests that the harness's own filters select."""
    command = [binary, "--list", *(word for word in arguments if not word.startswith("--format"))]
    lines = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
    return [line.removesuffix(": test") for line in lines if line.endswith(": test")]


def without_filters(arguments: list[str]) -> list[str]:
    """The word after -Z is the only value that stands apart from its flag."""
    return [
        word
        for before, word in zip(["", *arguments], arguments, strict=False)
        if before == "-Z" or (word.startswith("-") and not word.startswith("--skip=") and word != "--exact")
    ]


def children_cpu_seconds() -> float:
    """It includes their descendants, if each was waited for by its parent."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run(suite: str, command: list[str]) -> int:
    """Returns the exit code as a shell shows it."""
    before = children_cpu_seconds()
    code = subprocess.run(command, check=False).returncode
    seconds = children_cpu_seconds() - before
    print(f'{EVENT_START}"cpu", "suite": {json.dumps(suite)}, "seconds": {seconds} }}', flush=True)
    return code if code >= 0 else 128 - code


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add_selection(parser)
    parser.add_argument("binary")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    given = parser.parse_args()
    # The harness reports times only with unstable options. Cargo itself must not see the variable that allows them: build
    # scripts watch it, so every crate would be compiled again.
    os.environ["RUSTC_BOOTSTRAP"] = "1"

    package = os.environ["CARGO_PKG_NAME"]
    target = Path(given.binary).name.rpartition("-")[0]
    suite = f"{package}, {'unit tests' if target == package.replace('-', '_') else target}"
    is_by_module = os.environ.get("BY_MODULE", "0") != "0"
    if target != INTEGRATION and given.module:
        return 0
    if target != INTEGRATION or not (given.module or given.skip_module or is_by_module):
        return run(suite, [given.binary, *given.arguments])

    tests_by_suite: defaultdict[str, list[str]] = defaultdict(list)
    for test in listed_tests(given.binary, given.arguments):
        module = module_of(test)
        if module in given.skip_module or (given.module and module not in given.module):
            continue
        tests_by_suite[f"{suite}, {module}" if is_by_module else suite].append(test)
    command = [given.binary, *without_filters(given.arguments), "--exact"]
    return max((run(name, command + tests) for name, tests in tests_by_suite.items()), default=0)


if __name__ == "__main__":
    sys.exit(main())
