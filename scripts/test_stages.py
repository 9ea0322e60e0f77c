"""test.sh passes no check that did not run: skips are listed and not counted, and a stage without tests fails."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

REPO = Path(__file__).resolve().parent.parent
RUST_TESTS = """
mod skip;
use skip::{Lack, skip};
#[test] fn runs() { print!("part of a line") }
#[test] #[ignore] fn ignored() {}
#[test] fn rights() { skip(Lack::Rights, "no\\nroot") }
#[test] fn tool() { skip(Lack::Tool, "no hammer"); skip(Lack::Tool, "no saw") }
#[test] fn machine() { skip(Lack::Machine, "one core") }
#[test] fn fails() { assert!(std::env::var("FAULT").as_deref() != Ok("panic"), "the reason") }
#[test] fn exits() { if std::env::var("FAULT").as_deref() == Ok("exit") { std::process::exit(0) } }
"""


class Stages(unittest.TestCase):
    """`cargo test` runs the tests above in place of the workspace's, and cargo has no other subcommand."""

    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.crate = Path(directory.name)
        (cls.crate / "Cargo.toml").write_text('[package]\nname = "stages"\nedition = "2024"\n')
        tests = cls.crate / "tests/integration"
        tests.mkdir(parents=True)
        (tests / "main.rs").write_text(RUST_TESTS)
        shutil.copy(REPO / "testing/kit/src/skip.rs", tests)
        cls.program("cargo", f'[ "$1" = test ] && cd "{cls.crate}" && exec "{shutil.which("cargo")}" "$@" $ONLY')

    @classmethod
    def program(cls, name, script):
        path = cls.crate / name
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        return str(path)

    def run_script(self, *command, **variables):
        """The exit code and the lines of the output."""
        env = {name: value for name, value in os.environ.items() if name == "HOME" or name.startswith("RUSTUP_")}
        env |= {"URINGMQ_IO_BACKEND": "auto", "PATH": f"{self.crate}:{os.environ['PATH']}", **variables}
        done = subprocess.run(command, cwd=REPO, env=env, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout.splitlines()

    def assert_fails(self, outcome, reason):
        code, lines = outcome
        self.assertTrue(code != 0 and reason in lines and not lines[-1].endswith(" 0 failed"), (code, lines))

    def test_skipped_tests_are_listed_and_not_counted(self):
        listed = [
            "test machine: one core [machine]",
            "test rights: no root [rights]",
            "test tool: no hammer [tool]",
            "test tool: no saw [tool]",
        ]
        code, lines = self.run_script("./test.sh", "unit")
        self.assertEqual((code, lines[-5:]), (0, [*listed, "3 passed, 0 failed"]))

    def test_ci_fails_unless_the_machine_is_the_reason(self):
        for test, failed in (("rights", 1), ("tool", 1), ("machine", 0)):
            code, lines = self.run_script(".ci/run", "unit", ONLY=test)
            self.assertEqual((code, lines[-1]), (failed, f"0 passed, {failed} failed"), test)

    def test_a_named_stage_without_its_tool_fails(self):
        outcome = self.run_script("./test.sh", "clippy")
        self.assert_fails(outcome, "FAILED: a stage that was asked for by name did not run")
        self.assertEqual(outcome[1][-2], "stage clippy: needs clippy [tool]")

    def test_a_stage_of_a_list_is_skipped_without_its_tool_except_in_ci(self):
        for forbid, failed in (("", 0), ("0", 0), ("1", 1)):
            with tempfile.TemporaryDirectory() as logs:
                code, lines = self.run_script("./test.sh", "--captured", logs, "clippy", FORBID_SKIPS=forbid)
            self.assertEqual((code, lines[-1]), (failed, f"0 passed, {failed} failed"))
            self.assertIn("skip  stage clippy: needs clippy [tool]", lines)

    def test_an_empty_argument_is_no_stage(self):
        code, lines = self.run_script("./test.sh", "", "unit")
        self.assertTrue(code == 2 and lines[0].startswith("unknown stage ''"), (code, lines))

    def test_nothing_runs_without_a_directory_for_the_logs(self):
        self.assertEqual(self.run_script(".ci/run", "clippy", TMPDIR=str(self.crate / "missing")), (1, []))

    def test_a_kill_stage_needs_the_report_of_its_kills(self):
        code, lines = self.run_script("./test.sh", "kill", URINGMQ_BIN=self.program("silent", "true"))
        self.assertEqual((code, lines[-1]), (1, "0 passed, 1 failed"))

    def test_a_stage_whose_test_was_renamed_fails(self):
        self.assert_fails(self.run_script("./test.sh", "bulk"), "FAILED: the filter a_hundred_thousand_ selects no test")

    def test_every_filter_must_select_a_test_that_runs(self):
        for wrong in ("misspelt", "ignored"):
            outcome = self.run_script("python3", "scripts/rust_tests.py", "--", "--nocapture", "runs", wrong)
            self.assert_fails(outcome, f"FAILED: the filter {wrong} selects no test")
            self.assertEqual(outcome[1][-1], "1 passed, 1 failed")

    def test_a_failed_test_is_named_with_its_output(self):
        outcome = self.run_script("./test.sh", "unit", ONLY="fails", FAULT="panic")
        self.assert_fails(outcome, "test fails FAILED")
        self.assertIn("the reason", outcome[1])

    def test_a_test_that_ends_its_process_fails(self):
        outcome = self.run_script("./test.sh", "unit", ONLY="exits", FAULT="exit")
        self.assert_fails(outcome, "FAILED: the process of test exits ended before the test did")

    def test_a_runner_that_succeeds_must_have_counted_a_test_and_no_failure(self):
        for output, reason in (
            ("0 passed, 0 failed", "the stage ran no test"),
            ("no closing line", "the stage ran no test"),
            ("3 passed, 1 failed", "the stage counted a failure, but its exit code hid it"),
        ):
            runner = self.program("uringmq-rigs", f"echo {output}")
            self.assert_fails(self.run_script("./test.sh", "model", URINGMQ_BIN=runner), f"FAILED: {reason}")

    def test_the_summary_has_the_times_of_stages_and_tests(self):
        _, lines = self.run_script("./test.sh", "unit", ONLY="runs")
        self.assertRegex("\n".join(lines), r"(?s)\d\.\d s  runs\n.*=== stages, \d+ s in all\n +\d+ s  unit\n1 passed, 0 failed$")
