//! The tasks of an incident, each by `uringmq admin`. `bench-harness/interop/operations/test_on_call.py` does them in
//! the console.
mod access;
mod bulk;
mod changes;
mod dead_letters;
mod diagnosis;
mod messages;
mod tenant;
mod tool_reads;
mod typed_input;
mod waiting;

use super::{Http, admin, try_admin};
use crate::common::{Client, Server, eventually, props, until, uringmq};
use serde_json::{Value, json};
use std::process::{Command, Output};

fn start(name: &str, settings: &str) -> (Server, Client) {
    let server = Server::start(&format!("on-call-{name}"), &format!("brokerName=broker-a\nshards=2\n{settings}"));
    let mut client = server.client();
    create(&server, &mut client, "T", 1);
    (server, client)
}

fn await_route(server: &Server, topic: &str) {
    assert!(eventually(|| server.namesrv_client().call(105, &[("topic", topic)], b"").code == 0), "{topic}");
}

fn create(server: &Server, client: &mut Client, topic: &str, queues: i32) {
    client.create_topic(topic, queues);
    await_route(server, topic);
}

/// A `uringmq admin` command with these arguments, which may contain spaces. It runs in the server's directory.
fn command(server: &Server, words: &[&str]) -> Command {
    let mut command = uringmq();
    command.arg("admin").args(words).args(["-n", &server.namesrv.to_string()]).current_dir(&server.dir);
    command
}

fn run(server: &Server, words: &[&str]) -> Output {
    command(server, words).output().unwrap()
}

#[track_caller]
fn stdout(server: &Server, words: &[&str]) -> String {
    let output = run(server, words);
    assert!(output.status.success(), "{words:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[track_caller]
fn refusal(server: &Server, line: &str) -> String {
    let output = run(server, &Vec::from_iter(line.split(' ')));
    assert_eq!(output.status.code(), Some(1), "{line}: {}", text(&output.stdout));
    text(&output.stderr)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn column<'a>(rows: &'a Value, name: &str) -> Vec<&'a str> {
    rows.as_array().unwrap().iter().map(|row| row[name].as_str().unwrap()).collect()
}

/// Runs the command to its end, and returns its peak memory in KiB and what it printed.
fn with_peak(mut command: Command) -> (u64, Value) {
    let mut child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut peak = 0;
    while child.try_wait().unwrap().is_none() {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
        peak = kib.unwrap_or(peak);
        crate::common::pause();
    }
    (peak, serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap())
}
