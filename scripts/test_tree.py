"""tree.py finds each kind of fault, and accepts what only resembles one."""

import unittest

from tree import faults_of

CLEAN = {
    "a/src/lib.rs": "pub mod flat;\nmod nested;",
    "a/src/flat.rs": "mod child;",
    "a/src/flat/child.rs": "\n" * 1000,
    "a/src/nested/mod.rs": "mod child;",
    "a/src/nested/child.rs": "",
    "a/src/bin/tool.rs": "",
    "a/tests/integration/main.rs": "mod long;",
    "a/tests/integration/long.rs": "\n" * 1001,
    "b/tests/wire.rs": "",
    "README.md": "/home/mq/store, example.org/home/page, mktemp a.XXXXXX",
}


def faulty_places(path: str, text: str = "") -> list[str]:
    return [fault.partition(": ")[0] for fault in faults_of({**CLEAN, path: text})]


class Tree(unittest.TestCase):
    def test_a_clean_tree_has_no_faults(self) -> None:
        self.assertEqual(faults_of(CLEAN), [])

    def test_a_module_must_be_declared_by_its_parent(self) -> None:
        for path in ("a/src/child.rs", "a/src/flat/nested.rs", "a/src/new/mod.rs", "a/tests/integration/flat.rs"):
            self.assertEqual(faulty_places(path), [path])

    def test_a_crate_has_one_test_binary(self) -> None:
        self.assertEqual(faulty_places("a/tests/more.rs"), ["a/tests/integration/main.rs", "a/tests/more.rs"])

    def test_a_leftover_is_reported_with_its_line(self) -> None:
        for line in ("dbg!(x)", "todo! {}", "// FIXME", "cd /home/alice"):
            self.assertEqual(faulty_places("README.md", f"first\n{line}"), ["README.md:2"])

    def test_only_the_changelog_and_the_fixtures_name_commits(self) -> None:
        for line in ("release 12ab34c.", "`cluster-upgrade-12ab34cd`", "a1" * 20):
            self.assertEqual(faulty_places("docs/a.md", f"first\n{line}"), ["docs/a.md:2"])
            for path in ("CHANGELOG.md", "uringmq/tests/fixtures/README.md", "b/tests/wire.rs"):
                self.assertEqual(faulty_places(path, line), [])

    def test_numbers_words_and_ids_are_not_commit_hashes(self) -> None:
        self.assertEqual(faulty_places("docs/a.md", f"268435456 defaced ed25519 0x12ab34cd {'a1' * 16}"), [])

    def test_a_type_of_glibc_needs_its_condition(self) -> None:
        alias = "pub type Resource = libc::__rlimit_resource_t;"
        self.assertEqual(faulty_places("a/src/nested/child.rs", alias), ["a/src/nested/child.rs:1"])
        self.assertEqual(faulty_places("a/src/nested/child.rs", f'#[cfg(target_env = "gnu")]\n{alias}'), [])

    def test_a_source_has_at_most_1000_lines(self) -> None:
        self.assertEqual(faulty_places("a/src/nested/child.rs", "\n" * 1001), ["a/src/nested/child.rs"])

    def test_a_doc_comment_has_no_example_that_would_need_a_doc_test(self) -> None:
        for language, places in (("", ["a/src/nested/child.rs"]), ("rust", ["a/src/nested/child.rs"]), ("text", [])):
            self.assertEqual(faulty_places("a/src/nested/child.rs", f"/// ```{language}\n/// f();\n/// ```\n"), places)
