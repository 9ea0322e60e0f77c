//! `produce` shares requests among lines, and still keeps their order and says which were sent.
use super::meter::Meter;
use super::start;
use crate::common::Server;
use crate::common::tool::{Ran, Run, admin_command};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use uringmq_kit::{Relay, frames, texts};
use uringmq_proto::codes::request;

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn run_with(server: &Server, mut command: Command, lines: &[String]) -> Ran {
    let path = server.dir.join("lines");
    fs::write(&path, lines.join("\n")).unwrap();
    command.stdin(File::open(path).unwrap()).run()
}

#[test]
fn produce_needs_few_requests_and_reports_each_line() {
    let (server, mut client) = start("produce", "", 1);
    let meter = Meter::before(&server);
    let printed = run_with(&server, meter.command("produce -t T --tag A --json"), &numbers(2000)).succeeds();
    let requests = meter.take().requests.len();
    assert!(requests <= 10, "{requests} requests");
    let stored = client.stored_messages("T", 0);
    assert_eq!(texts(&stored), numbers(2000));
    assert_eq!(printed.lines().count(), 2000);
    for (line, message) in printed.lines().zip(&stored) {
        let result: Value = serde_json::from_str(line).unwrap();
        assert_eq!(result["offset"], message.queue_offset);
        assert_eq!((result["id"].as_str(), Some("A")), (message.prop("UNIQ_KEY"), message.prop("TAGS")));
        assert!(result["offsetId"].as_str().unwrap().ends_with(&format!("{:016X}", message.phy_offset)), "{line}");
    }
}

#[test]
fn produce_sends_exactly_the_lines_before_a_bad_one() {
    let (server, mut client) = start("produce-bad", "maxMessageSize=4096", 2);
    let cases = [("x".repeat(5000), "(messages sent before this one: 70)"), ("\0".to_owned(), "line 71")];
    for (queue, (bad, words)) in (0..).zip(cases) {
        let mut lines = numbers(100);
        lines[70] = bad;
        let ran = run_with(&server, admin_command(server.namesrv, &format!("produce -t T -q {queue}")), &lines);
        ran.fails_with(words);
        assert_eq!(ran.stdout.lines().count(), 70);
        assert_eq!(texts(&client.stored_messages("T", queue)), numbers(70));
    }
}

#[test]
fn produce_counts_the_messages_of_a_request_without_a_response() {
    let (server, mut client) = start("produce-lost", "", 1);
    let broker = Relay::with(server.broker, |passage| {
        loop {
            let frame = frames::read(&passage.client)?;
            (&passage.server).write_all(&frame)?;
            let response = frames::read(&passage.server)?;
            if frames::decode(&frame).code == request::SEND_COPIES {
                return Ok(());
            }
            (&passage.client).write_all(&response)?;
        }
    });
    let meter = Meter::with_broker(&server, broker);
    let ran = run_with(&server, meter.command("produce -t T"), &numbers(1500));
    ran.fails_with("(messages sent before this one: 1; the next 999 were in the same request)");
    assert_eq!(ran.stdout.lines().count(), 1);
    assert_eq!(texts(&client.stored_messages("T", 0)), numbers(1001));
}

#[test]
fn produce_sends_a_line_before_it_waits_for_the_next() {
    let (server, _client) = start("produce-typed", "", 1);
    let mut command = admin_command(server.namesrv, "produce -t T");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut printed = BufReader::new(child.stdout.take().unwrap()).lines();
    for (offset, typed) in ["a\n", "b\n\nc", "\n"].into_iter().enumerate() {
        child.stdin.as_mut().unwrap().write_all(typed.as_bytes()).unwrap();
        assert!(printed.next().unwrap().unwrap().ends_with(&format!("offset {offset})")));
    }
    assert!(child.wait().unwrap().success());
}
