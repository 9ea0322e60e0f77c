"""Runs `cargo test`, lists the slowest tests and each suite's CPU time, and fails if a filter selects no test. Ends with "N passed, M failed".

usage: rust_tests.py [--module=NAME | --skip-module=NAME | CARGO_FLAG]... [-- [FILTER | --FLAG | --FLAG=VALUE]...]

Rust's test harness passes when its filters select nothing, so a renamed test would leave a stage empty and green.
rust_suite.py runs each test binary, and describes the selection of modules.
"""

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from rust_suite import EVENT_START, add_selection, module_of

RUNNER = [sys.executable, "-B", str(Path(__file__).resolve().with_name("rust_suite.py"))]
EVENTS = ["-Z", "unstable-options", "--format=json", "--report-time"]
SLOWEST_LISTED = 20
TESTS_PER_PROGRESS_LINE = 200


@dataclass
class Results:
    begun: float = field(default_factory=time.monotonic)
    running: list[str] = field(default_factory=list)
    seconds_and_names: list[tuple[float, str]] = field(default_factory=list)
    failed: int = 0
    cpu_seconds_and_suites: list[tuple[float, str]] = field(default_factory=list)
    tests_in_suites: int = 0
    """How many tests the suites that have ended have run."""

    def record(self, event: dict[str, Any]) -> None:
        name, outcome = event["name"], event["event"]
        if outcome == "started":
            self.running.append(name)
            return
        if outcome == "timeout":
            print(f"test {name} has been running for over 60 s")
            return
        self.running.remove(name)
        if outcome == "ignored":
            return
        self.seconds_and_names.append((event["exec_time"], name))
        if outcome != "ok":
            self.failed += 1
            print(f"test {name} FAILED\n{event.get('stdout', '')}{event.get('message', '')}")
        if len(self.seconds_and_names) % TESTS_PER_PROGRESS_LINE == 0:
            print(f"{len(self.seconds_and_names)} tests in {time.monotonic() - self.begun:.0f} s")

    def end_suite(self, event: dict[str, Any]) -> None:
        if len(self.seconds_and_names) > self.tests_in_suites:
            self.cpu_seconds_and_suites.append((event["seconds"], event["suite"]))
        self.tests_in_suites = len(self.seconds_and_names)

    def faults(self, filters: list[str], modules: list[str]) -> Iterator[str]:
        """What went wrong apart from failed tests."""
        for name in self.running:
            yield f"the process of test {name} ended before the test did"
        if not self.seconds_and_names:
            yield "no test ran"
        for text in filters:
            if not any(text in name for _, name in self.seconds_and_names):
                yield f"the filter {text} selects no test"
        for module in modules:
            if not any(module_of(name) == module for _, name in self.seconds_and_names):
                yield f"the module {module} has no test"

    def print_slowest(self) -> None:
        total = sum(seconds for seconds, _ in self.seconds_and_names)
        print(f"the slowest tests, of {total:.0f} s in all:")
        for seconds, name in sorted(self.seconds_and_names, reverse=True)[:SLOWEST_LISTED]:
            print(f"{seconds:7.1f} s  {name}")

    def print_cpu_times(self) -> None:
        total = sum(seconds for seconds, _ in self.cpu_seconds_and_suites)
        print(f"the CPU time of each suite with its servers, {total:.0f} s in all:")
        for seconds, suite in sorted(self.cpu_seconds_and_suites, reverse=True):
            print(f"{seconds:7.1f} s  {suite}")


def run(runner: list[str], cargo_flags: list[str], harness_arguments: list[str]) -> tuple[Results, int]:
    """Passes on all output but the harness's events. Returns the results and cargo's exit code."""
    results = Results()
    config = f'target."cfg(all())".runner = {json.dumps(runner, ensure_ascii=False)}'
    command = ["cargo", "test", "--quiet", "--no-fail-fast", "--config", config, *cargo_flags, "--", *EVENTS, *harness_arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, errors="replace") as cargo:
        assert cargo.stdout is not None
        for line in cargo.stdout:
            # With --nocapture, a test may have printed part of a line before the event.
            text, start, rest = line.partition(EVENT_START)
            print(text, end="")
            if start:
                event = json.loads(start + rest)
                if event["type"] == "test":
                    results.record(event)
                elif event["type"] == "cpu":
                    results.end_suite(event)
            sys.stdout.flush()
    return results, cargo.returncode


def main(arguments: list[str]) -> int:
    split = arguments.index("--") if "--" in arguments else len(arguments)
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    add_selection(parser)
    given, cargo_flags = parser.parse_known_args(arguments[:split])
    selection = [f"--module={name}" for name in given.module] + [f"--skip-module={name}" for name in given.skip_module]
    harness_arguments = arguments[split + 1 :]
    results, code = run(RUNNER + selection, cargo_flags, harness_arguments)
    filters = [word for word in harness_arguments if not word.startswith("-")]
    faults = list(results.faults(filters, given.module))
    if code != 0 and not results.failed:
        faults.append(f"cargo exited with {code}")
    if results.seconds_and_names:
        results.print_slowest()
        results.print_cpu_times()
    for fault in faults:
        print(f"FAILED: {fault}")
    failed = results.failed + len(faults)
    print(f"{len(results.seconds_and_names) - results.failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
