"""links.py finds each kind of broken reference."""

import tempfile
import unittest
from pathlib import Path

from links import faults_of, faults_of_source


class Links(unittest.TestCase):
    def test_only_broken_references_are_reported(self):
        with tempfile.TemporaryDirectory() as directory:
            page = Path(directory, "a.md")
            page.write_text("## 1. A `b`\n[x](a.md#1-a-b) [x](#1-a-b) [x](https://example.org/#y)\n```\n[x](no.md)\n```\n")
            self.assertEqual(list(faults_of(page)), [])
            page.write_text("# A\n[x](b.md) [x](#b) `crate/src/gone.rs`\n")
            self.assertEqual(len(list(faults_of(page))), 3)

    def test_pages_named_by_errors_and_alerts_must_exist(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory)
            (root / "docs").mkdir()
            (root / "docs/a.md").write_text("### DiskFull\n")
            source = root / "alerts.yml"
            source.write_text("See docs/a.md. file:///usr/docs/a.md#diskfull https://example.org/docs/faq")
            self.assertEqual(list(faults_of_source(source, root)), [])
            source.write_text('"see docs/start/a.md" file:///usr/docs/a.md#disk')
            expected = [f"{source}: the link to {root}/docs/start/a.md leads nowhere", f"{source}: a.md has no heading for #disk"]
            self.assertEqual(list(faults_of_source(source, root)), expected)
