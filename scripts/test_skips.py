"""test.sh lists skipped tests and stages and does not count them as passed; .ci/run fails on those it could avoid."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

REPO = Path(__file__).resolve().parent.parent
RUST_TESTS = f"""
#[path = "{REPO}/uringmq/tests/integration/common/skip.rs"] mod skip;
use skip::{{Lack, skip}};
#[test] fn runs() {{}}
#[test] fn rights() {{ skip(Lack::Rights, "no\\nroot") }}
#[test] fn tool() {{ skip(Lack::Tool, "no hammer"); skip(Lack::Tool, "no saw") }}
#[test] fn machine() {{ skip(Lack::Machine, "one core") }}
"""


class Skips(unittest.TestCase):
    """`cargo test` runs the four tests above in place of the workspace's, and cargo has no other subcommand."""

    bin: str

    @classmethod
    def setUpClass(cls) -> None:
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.bin = directory.name
        rustc = ["rustc", "--edition=2024", "--test", "-o", f"{cls.bin}/tests", "-"]
        subprocess.run(rustc, input=RUST_TESTS, text=True, check=True)
        cargo = Path(cls.bin, "cargo")
        cargo.write_text(f'#!/bin/sh\n[ "$1" = test ] && exec "{cls.bin}/tests" --quiet $ONLY\n')
        cargo.chmod(0o755)

    def run_stage(self, script: str, stage: str, only: str = "") -> tuple[int, list[str]]:
        """The exit code, and the output from the list of skips on."""
        env = {"URINGMQ_IO_BACKEND": "auto", "PATH": f"{self.bin}:{os.environ['PATH']}", "HOME": self.bin, "ONLY": only}
        done = subprocess.run([REPO / script, stage], env=env, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout.rpartition("=== skipped")[2].splitlines()[1:]

    def test_skipped_tests_are_listed_and_not_counted(self) -> None:
        listed = [
            "test machine: one core [machine]",
            "test rights: no root [rights]",
            "test tool: no hammer [tool]",
            "test tool: no saw [tool]",
        ]
        self.assertEqual(self.run_stage("test.sh", "campaign"), (0, [*listed, "1 passed, 0 failed"]))

    def test_ci_fails_unless_the_machine_is_the_reason(self) -> None:
        for test, failed in (("rights", 1), ("tool", 1), ("machine", 0)):
            code, lines = self.run_stage(".ci/run", "campaign", test)
            self.assertEqual((code, lines[-1]), (failed, f"0 passed, {failed} failed"), test)

    def test_a_stage_without_its_tool_is_skipped_except_in_ci(self) -> None:
        listed = "stage clippy: needs clippy [tool]"
        self.assertEqual(self.run_stage("test.sh", "clippy"), (0, [listed, "0 passed, 0 failed"]))
        self.assertEqual(self.run_stage(".ci/run", "clippy"), (1, [listed, "0 passed, 1 failed"]))
