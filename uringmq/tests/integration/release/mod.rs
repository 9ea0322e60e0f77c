//! Every later build must open all data stored by a release. `tests/fixtures/README.md` describes the fixtures and how
//! to add one.
//!
//! Each submodule for stored data has a `write`, which fills a directory through a server, and a `verify`, which checks
//! that this build serves all of that data. `verify` runs on every fixture and on what this build writes, which keeps
//! `write` working for the next format.
//!
//! A *fixture* is an archive of what `write` left behind when a released binary ran it. Old fixtures are never written
//! again. So whatever `verify` checks must hold for the oldest one too: a new check needs a new submodule, or must
//! depend on the format. The settings of a submodule, such as its file sizes, are fixed for the same reason.
mod aged;
mod carried;
mod controller;
mod dedup;
mod defaults;
mod features;
mod files;
mod kept;
mod member;
mod names;
mod replicated;
mod stepped;
mod store;
mod tiered;
mod users;

use crate::common::files::{read_json, tar};
use crate::common::tool::Run;
use crate::common::{End, Process, Server, binary, tool};
use serde_json::Value;
use std::path::{Path, PathBuf};
use uringmq_kit::{Clock, now_ms};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");
const NEWEST_FORMAT: u32 = 13;
/// The fixture's file of client-side state: the time of writing, and the handles of open transactions and pops.
const NOTES: &str = "notes.json";

/// The environment variables for generating fixtures: the released binary that writes them, and the output directory.
const WRITER_KEY: &str = "FIXTURE_WRITER";
const OUTPUT_KEY: &str = "FIXTURE_OUTPUT";

/// The binary that writes stored data: the released one while fixtures are generated, and otherwise this build.
fn fixture_binary() -> PathBuf {
    std::env::var_os(WRITER_KEY).map_or_else(|| binary().into(), PathBuf::from)
}

/// The directory for new fixtures, or `None` if none are being generated.
fn output_dir() -> Option<PathBuf> {
    std::env::var_os(OUTPUT_KEY).map(PathBuf::from)
}

/// The paths of the fixture `file` in every format from `first_format` to the newest.
fn fixtures(first_format: u32, file: &str) -> Vec<PathBuf> {
    (first_format..=NEWEST_FORMAT).map(|format| format!("{FIXTURES}/format-{format}/{file}").into()).collect()
}

fn write_notes(server: &Process, mut notes: Value) {
    notes["writtenMs"] = now_ms().into();
    std::fs::write(server.dir.join(NOTES), notes.to_string()).expect("the notes");
}

/// Writes notes that have only the time, which [`rewind_clock`] needs.
fn note_time(server: &Process) {
    write_notes(server, serde_json::json!({}));
}

fn read_notes(server: &Process) -> Value {
    read_json(&server.dir.join(NOTES))
}

/// Sets the server's clock to just after the fixture was written, so that no result depends on the fixture's age.
/// Returns the clock and its shift in seconds.
fn rewind_clock(server: &mut Process) -> (Clock, i64) {
    let shift_s = (read_notes(server)["writtenMs"].as_i64().expect("a time") - now_ms()) / 1000 + 1;
    let clock = server.use_clock();
    clock.elapse(shift_s).expect("set");
    (clock, shift_s)
}

/// The server must be healthy, stop cleanly, and leave a store that passes `uringmq store check`.
fn check_store(server: &mut Server) {
    server.check_healthy("a stored release");
    End::Stopped.apply(server);
    tool::command("store check store -c broker.conf").current_dir(&server.dir).run().succeeds();
}

/// Runs `write` with the binary that writes fixtures, exports the store as `name`, and returns to this build.
fn write_store(server: &mut Server, name: &str, write: impl FnOnce(&mut Server)) {
    server.binary = fixture_binary();
    write(server);
    export(name, &server.dir, &["store", NOTES]);
    server.binary = binary().into();
}

/// Packs these entries of `dir` as the fixture `name`, if fixtures are being made.
fn export(name: &str, dir: &Path, entries: &[&str]) {
    let Some(output) = output_dir() else { return };
    let flags = ["--sparse", "--format=posix", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"];
    tar(dir, "-czf", &output.join(format!("{name}.tar.gz")), &[&flags, entries].concat());
}
