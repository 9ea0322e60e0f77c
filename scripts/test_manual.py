"""manual.py finds an overlong manual, unlisted pages and stale translations."""

import unittest

from manual import faults_of


class Manual(unittest.TestCase):
    def test_the_word_limit_leaves_out_the_reference(self) -> None:
        pages = {"README.md": "[a](deploy/a.md) [b](reference/b.md)", "deploy/a.md": "word " * 19_997, "reference/b.md": "word"}
        self.assertEqual(list(faults_of(pages)), [])
        pages["deploy/a.md"] += "more"
        self.assertIn("have 20000 words", next(faults_of(pages)))

    def test_each_page_is_listed(self) -> None:
        self.assertEqual(list(faults_of({"README.md": "", "deploy/a.md": ""})), ["deploy/a.md is not in the table of contents"])

    def test_a_translation_has_the_same_commands(self) -> None:
        pages = {"README.md": "[a](start/a.md)", "start/a.md": "```sh\nls  # list\n```"}
        self.assertEqual(list(faults_of(pages)), ["start/a.zh-CN.md is missing"])
        pages["start/a.zh-CN.md"] = "```sh\nls -l\n```"
        self.assertEqual(list(faults_of(pages)), ["start/a.zh-CN.md has other commands than start/a.md"])
        pages["start/a.zh-CN.md"] = "```sh\nls  # 列出\n```"
        self.assertEqual(list(faults_of(pages)), [])
