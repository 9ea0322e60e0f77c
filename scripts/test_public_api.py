"""Runs public_api.py, with the real cargo and rustdoc, on a small workspace that changes after its release."""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from api import rustdoc

SCRIPT = Path(__file__).resolve().with_name("public_api.py")
MANIFEST = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2024"\n'
EXCEPTIONS = "scripts/api/exceptions.txt"
LOW = "mod inner { #[derive(Clone)] pub struct Moved { pub a: u8 } } pub use inner::Moved;"
USER = " pub fn f(_: &S) {}"
DEREF = " impl std::ops::Deref for S { type Target = T; fn deref(&self) -> &T { &self.0 } }"

# By module: its released code, its later code, and the fault that must be reported.
BREAKING = {
    "removed": ("pub fn f() {}", "", "f: removed"),
    "hidden": ("#[doc(hidden)] pub fn f() {}", "pub(crate) fn f() {}", "f: removed"),
    "argument": ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "f function: changed"),
    "bound": ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}", "f function: changed"),
    "constness": ("pub const fn f() {}", "pub fn f() {}", "f function const: removed"),
    "error_type": (
        "type R<T> = Result<T, String>; pub fn f() -> R<u8> { Ok(0) }",
        "type R<T> = Result<T, ()>; pub fn f() -> R<u8> { Ok(0) }",
        "f function: changed",
    ),
    "namesake": (
        "pub struct S;" + USER,
        "pub struct S; pub mod m { pub struct S; } pub fn f(_: &m::S) {}",
        "f function: changed",
    ),
    "field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: i8 }", "S .a: changed"),
    "private_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "S literal: removed"),
    "public_field": ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "S literal: changed"),
    "constructor": ("pub struct S(pub u8);", "pub struct T(pub u8); pub type S = T;", "S literal: removed"),
    "unit_constructor": ("pub struct S;", "pub struct T; pub type S = T;", "S literal: removed"),
    "second_constructor": ("pub struct S(); pub use S as T;", "pub struct S(); pub type T = S;", "T type: removed"),
    "enum_alias": ("pub enum E { A }", "pub enum F { A } pub type E = F;", "E enum: removed"),
    "generic_alias": ("pub enum E<T> { A(T) }", "pub enum F<T> { A(T) } pub type E<T> = F<T>;", "E enum: removed"),
    "second_path": ("pub enum E { A } pub use E as F;", "pub enum E { A } pub type F = E;", "F type: removed"),
    "retargeted": ("pub enum E {} pub type F = E;", "pub enum E {} pub enum G {} pub type F = G;", "F alias: changed"),
    "deref_field": (
        "pub struct S { pub a: u8, b: u8 }",
        "pub struct S(T); pub struct T { pub a: u8 }" + DEREF,
        "S .a: removed",
    ),
    "variant": ("pub enum E { A }", "pub enum E { A, B }", "E variants: changed"),
    "payload": ("pub enum E { A(u8) }", "pub enum E { A(i8) }", "E ::A: changed"),
    "derive": ("#[derive(Clone)] pub struct S;", "pub struct S;", "S impl Clone: removed"),
    "auto_trait": ("pub struct S(u8);", "pub struct S(std::cell::Cell<u8>);", "S impl Sync: removed"),
    "required": ("pub trait T {}", "pub trait T { fn f(&self); }", "T required: changed"),
    "supertrait": ("pub trait T {}", "pub trait T: Send {}", "T supertraits: changed"),
    "shadowed": (
        "mod m { pub fn f() {} } pub use m::*;",
        "mod m { pub fn f() {} } pub use m::*; fn f() {}",
        "f: removed",
    ),
    "no_deref_mut": (
        "pub struct S(u8); impl S { pub fn f(&mut self) {} }",
        "pub struct S(T); pub struct T; impl T { pub fn f(&mut self) {} }" + DEREF,
        "S ::f: removed",
    ),
}
# By module: its released code and its later code.
COMPATIBLE = {
    "other_crate": ("#[derive(Clone)] pub struct S { pub a: u8 }" + USER, "pub use low::Moved as S;" + USER),
    "glob": ("pub struct Moved { pub a: u8 }", "pub use low::*;"),
    "alias": (
        "pub struct S<A> { pub a: A } pub fn f(_: S<u8>) {}",
        "pub struct T<B> { pub a: B } pub type S<C> = T<C>; pub fn f(_: T<u8>) {}",
    ),
    "renamed_enum": ("pub enum F { A }", "pub enum E { A } pub use E as F;"),
    "always_alias": ("pub enum E { A } pub type F = E;", "pub enum E { A } pub type F = E;"),
    "former_alias": ("pub enum F { A } pub type E = F;", "pub enum F { A } pub use F as E;"),
    "deref": (
        "pub struct S { a: u8 } impl S { pub fn f(&self) {} }",
        "pub struct S(T); pub struct T { pub a: u8 } impl T { pub fn f(&self) {} }" + DEREF,
    ),
    "spelling": (
        "pub struct S; impl S { pub async fn f<A: Send + Copy>(a: A) -> Self { S } }",
        "pub struct S; impl S { pub fn f<B>(b: B) -> impl Future<Output = S> where B: Copy + Send { async { S } } }",
    ),
    "open_enum": ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    "provided": ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
    "pathless": ("mod a { pub struct P; } pub fn f(_: a::P) {}", "mod b { pub struct P; } pub fn f(_: b::P) {}"),
    "unreachable": ("mod m { pub struct Unused; }", ""),
}


def modules(cases, version):
    return "\n".join(f"pub mod {name} {{ {case[version]} }}" for name, case in cases.items())


class PublicApi(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        self.write("Cargo.toml", MANIFEST.format("top") + '[dependencies]\nlow.path = "low"\n[workspace]\n')
        self.write("low/Cargo.toml", MANIFEST.format("low"))
        self.write("low/src/lib.rs", LOW)
        self.write(EXCEPTIONS, "")
        (self.root / "scripts/api/releases").mkdir()

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        return path

    def run_on(self, code, *args, status=0):
        self.write("src/lib.rs", code)
        env = os.environ | {"CARGO_TARGET_DIR": str(self.root / "target")}
        command = [sys.executable, "-B", SCRIPT, *args]
        done = subprocess.run(command, cwd=self.root, env=env, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def faults(self, code):
        return [line for line in self.run_on(code, status=1).splitlines()[:-1] if not line.startswith(" ")]

    def test_each_breaking_change_is_reported(self):
        self.run_on(modules(BREAKING, 0), "--record", "v1")
        expected = [f"v1 top::{name}::{fault}" for name, (_, _, fault) in BREAKING.items()]
        self.assertCountEqual(self.faults(modules(BREAKING, 1)), expected)

    def test_compatible_changes_pass(self):
        self.run_on(modules(COMPATIBLE, 0), "--record", "v1")
        self.run_on(modules(COMPATIBLE, 1))

    def test_a_second_release_records_only_additions_and_both_are_checked(self):
        code = "mod m {{ pub struct S; impl S {{ {} }} }} pub fn f(_: m::S) {{}}"
        self.run_on(code.format("pub fn a() {}"), "--record", "v1")
        self.run_on(code.format("pub fn a() {} pub fn b() {}"), "--record", "v2")
        snapshot = (self.root / "scripts/api/releases/v2.txt").read_text(encoding="utf-8")
        self.assertEqual(snapshot.splitlines()[1:], ["top::_::m::S", "  ::b = fn()"])
        self.assertIn("never changes", self.run_on("", "--record", "v2", status=2))
        self.assertEqual(self.faults(code.format("")), ["v1 top::_::m::S ::a: removed", "v2 top::_::m::S ::b: removed"])

    def test_the_new_name_of_a_renamed_enum_cannot_become_an_alias(self) -> None:
        self.run_on("pub enum Old { A }", "--record", "v1")
        self.run_on("pub enum New { A } pub use New as Old;", "--record", "v2")
        self.assertEqual(self.faults("pub enum Old { A } pub type New = Old;"), ["v2 top::New enum: removed"])

    def test_an_exception_needs_a_break_and_a_replacement(self):
        self.run_on("pub fn a() {} pub fn b() {} pub fn c() {}", "--record", "v1")
        self.write(EXCEPTIONS, "v1 top::a\n  Use b.\nv1 top::b\n  Use a.\nv1 top::c\n")
        expected = [f"{EXCEPTIONS}: stale exception: v1 top::b", f"{EXCEPTIONS}: no replacement given for v1 top::c"]
        self.assertEqual(self.faults("pub fn b() {}"), expected)

    def test_the_check_does_not_pass_without_snapshots_or_on_invalid_code(self):
        self.assertIn("no snapshots", self.run_on("", status=2))
        self.assertIn("cargo doc failed", self.run_on("pub fn", status=2))

    def test_an_unknown_format_names_a_toolchain_that_works(self):
        with self.assertRaisesRegex(rustdoc.CannotCheck, "format 999.*RUSTUP_TOOLCHAIN="):
            rustdoc.read(self.write("future.json", json.dumps({"format_version": 999})))
