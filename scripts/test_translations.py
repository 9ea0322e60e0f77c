"""Every text that a server shows in the console has a Chinese one."""

import tempfile
import unittest
from pathlib import Path

from translations import REPO, faults

SOURCE = """
fn check() {
    // "a comment ("
    warn!("a log line");
    shard.findings.set("kind", Level::Fault, format!("the disk {path} \\
        is slow"));
}
"""


class Translations(unittest.TestCase):
    def faults_with(self, table: str) -> list[str]:
        with tempfile.TemporaryDirectory() as directory:
            for name, text in [("broker/src/disk.rs", SOURCE), ("tools/console/assets/zh-broker.js", table)]:
                Path(directory, name).parent.mkdir(parents=True)
                Path(directory, name).write_text(text)
            return faults(Path(directory))

    def test_this_repository_lacks_none(self) -> None:
        found = faults(REPO)
        self.assertFalse(found, "\n" + "\n".join(found))

    def test_a_new_finding_needs_a_translation(self) -> None:
        self.assertEqual(self.faults_with(""), ['broker/src/disk.rs: "the disk {} is slow" has no Chinese text in tools/console/assets/zh-broker.js'])

    def test_a_lost_value_and_a_leftover_are_reported(self) -> None:
        found = self.faults_with('  "the disk {} is slow": "磁盘很慢",\n  gone: "没了",\n')
        self.assertEqual(found, ['"the disk {} is slow" and its Chinese text have different values', '"gone" is translated, but no server says it'])
