//! A deletion does not rewrite the table of consumer offsets, and yet no later topic inherits a deleted one's.
use crate::common::Server;
use crate::common::files::files_in;
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::SystemTime;
use uringmq_kit::Client;
use uringmq_proto::codes::{request, response};

const OFFSETS: &str = "consumerOffset.json";
/// Without the state log, one periodic save still comes 10 s after the start.
const RARE_SAVES: &str = "shards=2\nflushConsumerOffsetInterval=3600000";

fn start(name: &str, replicates_state: bool) -> (Server, Client) {
    let settings = format!("{RARE_SAVES}\nreplicateState={replicates_state}");
    let (server, mut client) = Server::start(&format!("{name}-{replicates_state}"), &settings).with_topic("Kept", 1);
    client.create_group("g");
    (server, client)
}

/// Each table file with its time and size.
fn versions(server: &Server) -> BTreeSet<(PathBuf, SystemTime, u64)> {
    let version = |path: PathBuf| {
        let metadata = path.metadata().ok()?;
        Some((path, metadata.modified().ok()?, metadata.len()))
    };
    files_in(&server.store().join("config")).into_iter().filter_map(version).collect()
}

/// The bytes of the table files that `change` rewrites.
fn rewritten_bytes(server: &Server, change: impl FnOnce()) -> u64 {
    let before = versions(server);
    change();
    versions(server).difference(&before).map(|(.., bytes)| bytes).sum()
}

/// Adds groups with an offset each, which take about 250 bytes of the offsets' file.
fn add_groups(client: &mut Client, numbers: Range<usize>) {
    let names = Vec::from_iter(numbers.map(|number| format!("{number:0100}")));
    let list = json!({"groupConfigList": Vec::from_iter(names.iter().map(|name| json!({"groupName": name})))});
    client.ok(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[], list.to_string().as_bytes());
    for name in &names {
        let ext = [("consumerGroup", name.as_str()), ("topic", "Kept"), ("queueId", "0"), ("commitOffset", "0")];
        client.ask(request::UPDATE_CONSUMER_OFFSET, uringmq_proto::command::FLAG_ONEWAY, &ext, b"");
    }
    assert_eq!(client.commit("g", "Kept", 0, 0).code, response::SUCCESS);
}

/// The least that one of three deletions rewrites, because a periodic save may fall into the others.
fn bytes_of_deletion(server: &Server, client: &mut Client, prefix: &str) -> u64 {
    let delete = |number| {
        let topic = format!("{prefix}{number}");
        client.create_topic(&topic, 1);
        assert_eq!(client.commit("g", &topic, 0, 0).code, response::SUCCESS);
        rewritten_bytes(server, || client.delete_topic(&topic))
    };
    (0..3).map(delete).min().unwrap()
}

#[test]
fn deleting_a_topic_writes_no_more_among_ten_times_the_offsets() {
    for replicates_state in [true, false] {
        let (server, mut client) = start("costs-deletion", replicates_state);
        add_groups(&mut client, 0..100);
        let among_few = bytes_of_deletion(&server, &mut client, "Early");
        add_groups(&mut client, 100..1000);
        let among_many = bytes_of_deletion(&server, &mut client, "Late");
        println!("{among_few} bytes, then {among_many}");
        assert!(among_many <= 2 * among_few, "{among_few} bytes, then {among_many}");
    }
}

/// Deletes the topic `Gone`, of which the file has an offset.
fn delete_saved_topic(name: &str, replicates_state: bool) -> (Server, Client) {
    let (mut server, mut client) = start(name, replicates_state);
    client.create_topic("Gone", 1);
    for topic in ["Kept", "Gone"] {
        client.send_many(topic, 0, "", 2);
        assert_eq!(client.commit("g", topic, 0, 2).code, response::SUCCESS);
    }
    let mut client = server.restart();
    server.await_saved(OFFSETS, "Gone@g");
    client.delete_topic("Gone");
    (server, client)
}

fn saved_offsets(server: &Server) -> String {
    std::fs::read_to_string(server.table(OFFSETS)).unwrap()
}

#[test]
fn a_deleted_topics_offsets_are_gone_after_a_kill_or_a_stop() {
    for (replicates_state, is_killed) in [(true, true), (false, true), (true, false)] {
        let (mut server, _) = delete_saved_topic(&format!("costs-deleted-{is_killed}"), replicates_state);
        if is_killed {
            let listed = server.kill_and_start().text(request::GET_ALL_CONSUMER_OFFSET, &[]);
            assert!(listed.contains("Kept@g") && !listed.contains("Gone"), "{listed}");
        }
        assert!(server.stop().success());
        let saved = saved_offsets(&server);
        assert!(saved.contains("Kept@g") && !saved.contains("Gone"), "{saved}");
    }
}

#[test]
fn a_recreated_topic_inherits_no_offsets_after_a_kill() {
    for (replicates_state, is_killed_twice) in [(true, false), (false, false), (false, true)] {
        let name = format!("costs-recreated-{is_killed_twice}");
        let (mut server, mut client) = delete_saved_topic(&name, replicates_state);
        if is_killed_twice {
            client = server.kill_and_start();
        }
        client.create_topic("Gone", 1);
        client.send_many("Gone", 0, "", 3);
        server.kill();
        assert!(!saved_offsets(&server).contains("Gone"), "Apache's broker would read the file as it is");
        let mut client = server.resume();
        assert_eq!(["Gone", "Kept"].map(|topic| client.committed("g", topic, 0)), [Some(0), Some(2)]);
    }
}

#[test]
fn resets_purges_and_cleaned_offsets_leave_the_file_of_offsets_and_survive_a_kill() {
    let (mut server, mut client) = start("costs-resets", true);
    client.create_topic("Purged", 1);
    client.create_group("gone");
    for topic in ["Kept", "Purged"] {
        client.send_many(topic, 0, "", 2);
    }
    for group in ["g", "gone"] {
        assert_eq!(client.commit(group, "Kept", 0, 2).code, response::SUCCESS);
    }
    let mut client = server.restart();
    let saved = saved_offsets(&server);
    assert!(saved.contains("Kept@gone"), "{saved}");
    client.reset_offsets("g", "Kept", 0);
    client.ok(request::PURGE_TOPIC, &[("topic", "Purged")], b"");
    client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "gone"), ("cleanOffset", "true")], b"");
    assert_eq!(saved_offsets(&server), saved);

    let mut client = server.kill_and_start();
    assert_eq!(["g", "gone"].map(|group| client.stored_offset(group, "Kept", 0)), [Some(0), None]);
    assert_eq!(client.bounds("Purged", 0), (2, 2));
}
