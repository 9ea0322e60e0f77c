"""test.sh passes no check that did not run: skips are listed and not counted, and a stage without tests fails."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import ClassVar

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
MODULES = """
mod cluster { #[test] fn elects() {} #[test] fn slow() {} }
mod grpc { mod cluster { #[test] fn routes() {} } }
mod busy {
    #[test] fn child() {
        let burn = "import time\\nwhile time.process_time() < 1.2: pass";
        assert!(std::process::Command::new("python3").args(["-c", burn]).status().unwrap().success());
    }
}
"""


class WithCrate(unittest.TestCase):
    """`cargo test` runs the tests of FILES in place of the workspace's, and cargo has no other subcommand."""

    FILES: ClassVar[dict[str, str]]

    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.crate = Path(directory.name)
        (cls.crate / "Cargo.toml").write_text('[package]\nname = "stages"\nedition = "2024"\n')
        for name, text in cls.FILES.items():
            (cls.crate / name).parent.mkdir(parents=True, exist_ok=True)
            (cls.crate / name).write_text(text)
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


class Stages(WithCrate):
    FILES: ClassVar[dict[str, str]] = {
        "tests/integration/main.rs": RUST_TESTS,
        "tests/integration/skip.rs": (REPO / "testing/kit/src/skip.rs").read_text(),
    }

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
        self.assertRegex("\n".join(lines), r"(?s)\d\.\d s  runs\n.*=== stages, \d+ s in all, with \d+ s of CPU time\n +\d+ s +\d+ s CPU  unit\n1 passed, 0 failed$")


class Suites(WithCrate):
    FILES: ClassVar[dict[str, str]] = {"tests/integration.rs": MODULES, "src/lib.rs": "mod cluster { #[test] fn unit() {} }"}

    def names_run_by(self, *arguments: str) -> set[str]:
        code, lines = self.run_script("python3", "-B", "scripts/rust_tests.py", "--tests", *arguments)
        self.assertEqual(code, 0, lines)
        return {line.split()[-1] for line in lines if "::" in line}

    def test_a_module_is_a_top_level_one_of_the_integration_tests(self) -> None:
        self.assertEqual(self.names_run_by("--module=cluster"), {"cluster::elects", "cluster::slow"})
        others = self.names_run_by("--skip-module=cluster", "--skip-module=busy")
        self.assertEqual(others, {"grpc::cluster::routes", "cluster::unit"})

    def test_filters_apply_within_a_module(self) -> None:
        self.assertEqual(self.names_run_by("--module=cluster", "--", "--skip=slo"), {"cluster::elects"})
        self.assertEqual(self.names_run_by("--module=cluster", "--", "slo"), {"cluster::slow"})

    def test_a_stage_whose_module_was_renamed_fails(self) -> None:
        self.assert_fails(self.run_script("./test.sh", "unit-cluster"), "FAILED: the module failover has no test")

    def test_cpu_times_include_the_processes_of_a_test(self) -> None:
        _, lines = self.run_script("./test.sh", "unit", BY_MODULE="1")
        output = "\n".join(lines)
        self.assertRegex(output, r" [1-9]\.\d s  stages, integration, busy\n")
        self.assertRegex(output, r" 0\.\d s  stages, integration, cluster\n")
        self.assertRegex(output, r" 0\.\d s  stages, unit tests\n")
        self.assertRegex(output, r" [1-9]\d* s CPU  unit\n5 passed, 0 failed$")
