//! The commands around limits and purges: `purgeTopic`, `topicStatus`, and the tools for a stopped store.
use super::topics::{by_key, purge, put};
use crate::common::keeping::{SETTINGS, expire};
use crate::common::tool::{Ran, Run, admin, admin_command, command, run_admin};
use crate::common::{Server, terminal};
use serde_json::Value;
use std::fs;
use std::io::Write;
use std::process::Command;
use uringmq_kit::eventually;

/// Runs the command with a terminal as its input, at which `typed` was entered.
fn run_at_terminal(mut command: Command, typed: &str) -> Ran {
    let (mut keyboard, terminal) = terminal::open(80, 24);
    keyboard.write_all(typed.as_bytes()).unwrap();
    command.stdin(terminal).run()
}

#[test]
fn purge_topic_asks_at_a_terminal() {
    const END_OF_INPUT: &str = "\u{4}";
    let (server, mut client) = Server::start("purge-terminal", "").with_topic("T", 1);
    server.namesrv_client().await_route("T");
    put(&mut client, "T", 0, "a");
    let answer = |typed| run_at_terminal(admin_command(server.namesrv, "purgeTopic -t T"), typed);
    for refusal in ["\n", "n\n", END_OF_INPUT] {
        let ran = answer(refusal);
        ran.fails_with("Drop them? [y/N]");
        assert!(ran.said().contains("messages: 1"), "{ran:?}");
        assert_eq!(by_key(&mut client, "T"), ["a"]);
    }
    answer(" Yes\n").succeeds();
    assert_eq!(client.bounds("T", 0), (1, 1));
}

#[test]
fn purge_topic_explains_a_time_that_is_none_and_a_drop_that_is_not_saved() {
    let (server, mut client) = Server::start("purge-errors", "").with_topic("T", 1);
    server.namesrv_client().await_route("T");
    put(&mut client, "T", 0, "a");
    run_admin(server.namesrv, "purgeTopic -t T --before=-1 --yes").fails_with("omit --before");
    fs::create_dir(server.table("generations.json.tmp")).unwrap();
    run_admin(server.namesrv, "purgeTopic -t T --yes").fails_with("the messages are dropped, but");
    assert_eq!(client.bounds("T", 0), (1, 1));
}

#[test]
fn topic_status_counts_the_bytes_of_a_removed_queue() {
    let (server, mut client) = Server::start("status-removed", "shards=2").with_topic("T", 4);
    server.namesrv_client().await_route("T");
    let bytes = put(&mut client, "T", 2, "a").record_bytes;
    client.create_topic("T", 1);
    let sizes = || {
        let rows = admin(server.namesrv, "topicStatus -t T");
        Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row["diskBytes"].as_i64()))
    };
    assert!(eventually(|| sizes() == [Some(0), Some(0), Some(bytes)]), "{:?}", sizes());
}

#[test]
fn store_export_and_dump_show_nothing_of_a_dropped_message() {
    let (mut server, mut client) = Server::start("purge-offline", SETTINGS).with_topic("Filler", 1);
    client.create_topic_with("T", "1", "+reserve.time=365d");
    put(&mut client, "T", 0, "secret, kept");
    expire(&mut client);
    let logged = put(&mut client, "T", 0, "secret, in the log");
    client.send_back(&logged, "g", "1", "16");
    // Only the review at the start can still release the kept file.
    server.settings.push_str("\ncleanResourceInterval=3600000");
    let mut client = server.restart();
    assert_eq!(purge(&mut client, "T", &[]).0, 2);
    put(&mut client, "T", 0, "public");
    server.kill();

    let tool = |line: &str| command(&format!("store {line} store")).current_dir(&server.dir).run();
    let lines = |text: String| Vec::from_iter(text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let said = tool("export --topic T --body utf8 -o exported").succeeds();
    assert!(said.starts_with("1 messages") && said.contains("has dropped them: "), "{said}");
    let exported = lines(fs::read_to_string(server.dir.join("exported")).unwrap());
    assert_eq!(Vec::from_iter(exported.iter().map(|line| &line["body"])), ["public"]);

    assert!(!tool("dump --body utf8").succeeds().contains("secret"));
    let dumped = lines(tool("dump --topic T --body utf8").succeeds());
    let shown = |line: &Value| (line["dropped"] == true, line["properties"]["KEYS"] == "k", line["body"].is_string());
    let mut kinds = Vec::from_iter(dumped.iter().map(shown));
    kinds.dedup();
    assert_eq!(kinds, [(true, false, false), (false, true, true)]);
    assert_eq!(lines(tool("dump --key k").succeeds()).len(), 1);

    fs::write(server.table("generations.json"), "{").unwrap();
    tool("export --topic T -o again").fails_with("unknown which messages were dropped");
}
