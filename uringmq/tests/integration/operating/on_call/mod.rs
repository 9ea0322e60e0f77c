//! The tasks of an incident, each by `uringmq admin`. `bench-harness/interop/operations/test_on_call.py` does them in
//! the console.
//!
//! Most tests run against a lone broker `broker-a` whose topic `T` has one queue, and use the consumer group `g`. There
//! are four ways to run a command line: [`run`] returns whatever happened, `admin` the JSON output of a success,
//! [`notes`] the standard error of a success, and [`refusal`] that of a failure. The submodules get these helpers and
//! the imports below by `use super::*`.
mod access;
mod bulk;
mod changes;
mod command_line;
mod dead_letters;
mod diagnosis;
mod first_minutes;
mod messages;
mod omissions;
mod round_trip;
mod tenant;
mod tool_reads;
mod typed_input;
mod waiting;

use crate::common::Server;
use crate::common::http::Http;
use crate::common::tool::{Ran, Run, admin, admin_command};
use serde_json::{Value, json};
use std::process::Command;
use uringmq_kit::{Client, eventually, props, until};

fn start(name: &str, settings: &str) -> (Server, Client) {
    let server = Server::start(&format!("on-call-{name}"), &format!("brokerName=broker-a\nshards=2\n{settings}"));
    let mut client = server.client();
    create(&server, &mut client, "T", 1);
    (server, client)
}

fn await_route(server: &Server, topic: &str) {
    server.namesrv_client().await_route(topic);
}

/// Creates a topic, and waits for its route, through which the commands find the broker.
fn create(server: &Server, client: &mut Client, topic: &str, queues: i32) {
    client.create_topic(topic, queues);
    await_route(server, topic);
}

/// A `uringmq admin` command that runs in the server's directory.
fn command(server: &Server, line: &str) -> Command {
    let mut command = admin_command(server.namesrv, line);
    command.current_dir(&server.dir);
    command
}

fn run(server: &Server, line: &str) -> Ran {
    command(server, line).run()
}

/// Returns the standard error of a command that fails with exit status 1.
#[track_caller]
fn refusal(server: &Server, line: &str) -> String {
    let ran = run(server, line);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    ran.stderr
}

/// Returns the standard error of a command whose flags cannot work, so that it fails with exit status 2.
#[track_caller]
fn misuse(server: &Server, line: &str) -> String {
    let ran = run(server, line);
    assert_eq!(ran.code, Some(2), "{ran:?}");
    ran.stderr
}

/// Returns the standard error of a command that succeeds. Its notes to the operator must not be in its standard output.
#[track_caller]
fn notes(server: &Server, line: &str) -> String {
    // Notes give times in the local zone, so that must be fixed. This is POSIX for UTC+8, and needs no zone database.
    let ran = command(server, line).env("TZ", "CST-8").run();
    assert!(!ran.succeeds().contains("note:"), "{ran:?}");
    ran.stderr
}

#[track_caller]
fn assert_has(said: &str, part: &str) {
    assert!(said.contains(part), "expected {part:?} in: {said}");
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The text field `name` of each object in a JSON array.
fn column<'a>(rows: &'a Value, name: &str) -> Vec<&'a str> {
    rows.as_array().unwrap().iter().map(|row| row[name].as_str().unwrap()).collect()
}

/// Runs the command to its end, and returns its peak memory in KiB and the JSON that it printed. The kernel shows the
/// peak only while the process runs, so this polls for it.
fn with_peak(mut command: Command) -> (u64, Value) {
    let mut child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    // Read meanwhile, or a command that prints more than a pipe holds would never end.
    let stdout = child.stdout.take().unwrap();
    let printed = std::thread::spawn(move || std::io::read_to_string(stdout).unwrap());
    let mut peak = 0;
    while child.try_wait().unwrap().is_none() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
        peak = kib.unwrap_or(peak);
        uringmq_kit::pause();
    }
    child.wait().unwrap();
    (peak, serde_json::from_str(&printed.join().unwrap()).unwrap())
}
