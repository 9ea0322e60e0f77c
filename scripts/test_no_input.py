"""A check of the tree fails if it finds nothing to check, as after a move of its input or in another directory."""

import contextlib
import io
import subprocess
import tempfile
import unittest
from pathlib import Path
from types import ModuleType
from unittest import mock

import excerpts
import layers
import links
import manual
import tree


def status_of(check: ModuleType, files: dict[str, str]) -> int:
    """Runs the check in a directory with these files. Git lists them all for any pattern."""
    listing = mock.Mock(stdout="\n".join(files))
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        for name, text in files.items():
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            Path(name).write_text(text)
        with mock.patch("subprocess.run", return_value=listing), contextlib.redirect_stdout(io.StringIO()):
            return check.main()


class NoInput(unittest.TestCase):
    def test_each_check_fails_in_an_empty_directory(self) -> None:
        for check in (excerpts, layers, links, manual, tree):
            self.assertEqual(status_of(check, {}), 1, check.__name__)

    def test_excerpts_need_a_code_block(self) -> None:
        self.assertEqual(status_of(excerpts, {"docs/develop/a.md": "```\n```\n"}), 0)
        self.assertEqual(status_of(excerpts, {"docs/develop/a.md": "Only prose."}), 1)

    def test_tree_needs_a_rust_source(self) -> None:
        self.assertEqual(status_of(tree, {"a/src/lib.rs": ""}), 0)
        self.assertEqual(status_of(tree, {"README.md": ""}), 1)

    def test_files_that_are_not_yet_added_are_checked(self) -> None:
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            subprocess.run(["git", "init", "--quiet"], check=True)
            Path("a/src").mkdir(parents=True)
            Path("a/src/orphan.rs").write_text("// See docs/gone.md\n")
            Path("page.md").write_text("[link](missing.md)\n")
            with contextlib.redirect_stdout(io.StringIO()) as output:
                self.assertEqual((tree.main(), links.main()), (1, 1))
        for fault in ("orphan.rs: no mod line", "missing.md", "gone.md"):
            self.assertIn(fault, output.getvalue())

    def test_a_reworded_comment_does_not_turn_off_the_layers(self) -> None:
        files = dict.fromkeys(layers.MUST_BE_LAYERED, f"//! Layers, {layers.LAYERED}.")
        self.assertEqual(status_of(layers, files), 0)
        self.assertEqual(status_of(layers, {**files, "broker/src/lib.rs": "//! Layers, lowest first."}), 1)
