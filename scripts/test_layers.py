"""Each rule of layers.py fails on a planted fault."""

import unittest

from layers import check

ROOT = "//! The modules are layers, listed from the lowest.\nmod shard;\n\npub mod server;\n"


def faults(name, text):
    return check({"lib.rs": ROOT, "shard/mod.rs": "", "server/mod.rs": "", name: text})


class Layers(unittest.TestCase):
    def test_upward_imports_are_found_in_every_form(self):
        for text in [
            "use crate::server::run;",
            "use crate::{shard::x, server::{self, run}};",
            "use crate::{\n    Io,\n    server as top,\n};",
            "fn f() { crate::server::run::<u8>(); }",
            "use super::super::server;",
            "mod tests { use super::super::super::server::*; }",
        ]:
            self.assertEqual(faults("shard/a.rs", "\n" + text), ["shard/a.rs:2: layer shard imports the higher layer server"], text)

    def test_downward_imports_comments_and_strings_pass(self):
        self.assertEqual(faults("server/a.rs", "use crate::shard::{mesh, Shard};"), [])
        self.assertEqual(faults("shard/a.rs", "// crate::server\nconst A: (&str, char) = (\"crate::server }\", '}');"), [])

    def test_a_folder_may_have_layers_of_its_own(self):
        sources = {"a/mod.rs": "//! listed from the lowest\nmod x;\nmod y;", "a/x.rs": "use super::y::Y;", "a/y.rs": ""}
        self.assertEqual(check(sources), ["a/x.rs:1: layer x imports the higher layer y"])

    def test_a_cycle_between_folders_is_found_through_a_plain_file(self):
        sources = {"a/x.rs": "use crate::file::F;", "file.rs": "use crate::b::B;", "b/y.rs": ""}
        self.assertEqual(check(sources), [])
        self.assertEqual(len(check(sources | {"b/y.rs": "use crate::a::A;"})), 3)

    def test_a_cycle_between_siblings_is_found_at_any_depth(self):
        for folder in ["", "a/", "a/b/"]:
            sources = {
                f"{folder}x.rs": "use super::{y::Y, z::Z};",
                f"{folder}y/inner.rs": "use super::super::x::X;",
                f"{folder}z.rs": "",
            }
            expected = [
                f"{folder}x.rs:1: x imports y, in a cycle between x, y",
                f"{folder}y/inner.rs:1: y imports x, in a cycle between x, y",
            ]
            self.assertEqual(check(sources), expected)

    def test_a_child_may_use_the_items_of_its_parent(self):
        sources = {"a.rs": "use crate::a::x::X;", "a/x.rs": "use super::{Parent, *}; use crate::a;"}
        self.assertEqual(check(sources), [])

    def test_a_cycle_among_layers_is_reported_only_by_its_upward_import(self):
        sources = {"lib.rs": ROOT, "shard.rs": "use crate::server::S;", "server.rs": "use crate::shard::S;"}
        self.assertEqual(check(sources), ["shard.rs:1: layer shard imports the higher layer server"])
