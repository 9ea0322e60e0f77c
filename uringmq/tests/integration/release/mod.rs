//! Every later build must open all data stored by a release. `tests/fixtures/README.md` describes the fixtures and how to add one.
//!
//! Each submodule has a `write`, which fills a directory through a server, and a `verify`, which checks that this build serves all of that
//! data. `verify` runs on every fixture and on what this build writes, which keeps `write` working for the next format.
mod controller;
mod store;

use crate::common::{BINARY, Process};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Environment: a released binary that writes instead of this build, and the directory that receives its fixtures.
const WRITER_KEY: &str = "FIXTURE_WRITER";
const OUTPUT_KEY: &str = "FIXTURE_OUTPUT";

/// How the server that wrote a fixture ended.
#[derive(Clone, Copy)]
enum End {
    Stopped,
    Killed,
}

impl End {
    fn name(self) -> &'static str {
        match self {
            End::Stopped => "stopped",
            End::Killed => "killed",
        }
    }

    fn apply(self, process: &mut Process) {
        match self {
            End::Stopped => assert!(process.stop().success(), "{}", process.log()),
            End::Killed => process.kill(),
        }
    }
}

fn writer() -> PathBuf {
    std::env::var_os(WRITER_KEY).map_or_else(|| BINARY.into(), PathBuf::from)
}

/// The archives of this name, one of each format.
fn fixtures(name: &str) -> Vec<PathBuf> {
    let formats = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures")).expect("fixtures");
    let formats = formats.map(|entry| entry.expect("an entry").path()).filter(|path| path.is_dir());
    let all: Vec<PathBuf> = formats.map(|format| format.join(format!("{name}.tar.gz"))).collect();
    assert!(!all.is_empty(), "no fixture {name}");
    all
}

fn tar(dir: &Path, action: &str, archive: &Path, more: &[&str]) {
    let words = [OsStr::new("-C"), dir.as_os_str(), OsStr::new(action), archive.as_os_str()];
    let output = Command::new("tar").args(words).args(more).output().expect("tar");
    assert!(output.status.success(), "{}: {}", archive.display(), String::from_utf8_lossy(&output.stderr));
}

/// The files keep their modification times, by which the broker tells a table that was edited from one that decayed.
pub fn unpack(archive: &Path, into: &Path) {
    tar(into, "-xzf", archive, &["--no-same-owner", "--warning=no-timestamp"]);
}

/// Packs these entries of `dir` as the fixture `name`, if fixtures are being made.
fn export(name: &str, dir: &Path, entries: &[&str]) {
    let Some(output) = std::env::var_os(OUTPUT_KEY) else { return };
    let flags = ["--sparse", "--format=posix", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"];
    tar(dir, "-czf", &Path::new(&output).join(format!("{name}.tar.gz")), &[&flags, entries].concat());
}
