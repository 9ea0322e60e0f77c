"""excerpts.py accepts only runs of whole lines from one example."""

import unittest

from excerpts import stray_blocks

SOURCES = ["def bill():\n    if new:\n        save()\n\n    ack()\n", "send()\n"]


class Excerpts(unittest.TestCase):
    def test_an_excerpt_may_be_shifted_as_a_whole(self) -> None:
        page = "文字\n```python\nif new:\n    save()\n\nack()\n```\n- Text\n  ```\n  send()\n  ```\n"
        self.assertEqual(list(stray_blocks(page, SOURCES)), [])

    def test_any_other_block_is_reported_with_its_line(self) -> None:
        cases = {
            "a changed line": "```python\nsave(1)\n```\n",
            "part of a line": "```\nbill():\n```\n",
            "an omitted line": "```\nif new:\nack()\n```\n",
            "changed nesting": "```\nif new:\nsave()\n```\n",
            "two files": "```\n    ack()\nsend()\n```\n",
            "tildes": "~~~\nother()\n~~~\n",
            "no closing fence": "```\nother()\n",
        }
        for name, block in cases.items():
            with self.subTest(name):
                self.assertEqual(list(stray_blocks("```\nsend()\n```\n" + block, SOURCES)), [4])
