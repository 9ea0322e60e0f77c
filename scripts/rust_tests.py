"""Runs `cargo test`, lists the slowest tests, and fails if a filter selects no test. Ends with "N passed, M failed".

usage: rust_tests.py [CARGO_FLAG]... [-- [FILTER | --FLAG | --FLAG=VALUE]...]

Rust's test harness passes when its filters select nothing, so a renamed test would leave a stage empty and green.
"""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

# The harness reports times only with unstable options. Cargo itself must not see the variable that allows them: build
# scripts watch it, so every crate would be compiled again.
RUNNER = ["--config", 'target."cfg(all())".runner = ["env", "RUSTC_BOOTSTRAP=1"]']
EVENTS = ["-Z", "unstable-options", "--format=json", "--report-time"]
EVENT_START = '{ "type": '
SLOWEST_LISTED = 20
TESTS_PER_PROGRESS_LINE = 200


@dataclass
class Results:
    begun: float = field(default_factory=time.monotonic)
    running: list[str] = field(default_factory=list)
    seconds_and_names: list[tuple[float, str]] = field(default_factory=list)
    failed: int = 0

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

    def faults(self, filters: list[str]) -> Iterator[str]:
        """What went wrong apart from failed tests."""
        for name in self.running:
            yield f"the process of test {name} ended before the test did"
        if not self.seconds_and_names:
            yield "no test ran"
        for text in filters:
            if not any(text in name for _, name in self.seconds_and_names):
                yield f"the filter {text} selects no test"

    def print_slowest(self) -> None:
        total = sum(seconds for seconds, _ in self.seconds_and_names)
        print(f"the slowest tests, of {total:.0f} s in all:")
        for seconds, name in sorted(self.seconds_and_names, reverse=True)[:SLOWEST_LISTED]:
            print(f"{seconds:7.1f} s  {name}")


def run(cargo_flags: list[str], harness_arguments: list[str]) -> tuple[Results, int]:
    """Passes on all output but the harness's events. Returns the results and cargo's exit code."""
    results = Results()
    command = ["cargo", "test", "--quiet", "--no-fail-fast", *RUNNER, *cargo_flags, "--", *EVENTS, *harness_arguments]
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
            sys.stdout.flush()
    return results, cargo.returncode


def main(arguments: list[str]) -> int:
    split = arguments.index("--") if "--" in arguments else len(arguments)
    cargo_flags, harness_arguments = arguments[:split], arguments[split + 1 :]
    results, code = run(cargo_flags, harness_arguments)
    faults = list(results.faults([word for word in harness_arguments if not word.startswith("-")]))
    if code != 0 and not results.failed:
        faults.append(f"cargo exited with {code}")
    if results.seconds_and_names:
        results.print_slowest()
    for fault in faults:
        print(f"FAILED: {fault}")
    failed = results.failed + len(faults)
    print(f"{len(results.seconds_and_names) - results.failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
