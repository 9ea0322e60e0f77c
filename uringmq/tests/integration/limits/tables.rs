//! Tests large topic and group tables: their journals, split registration with the NameServer, list responses, and
//! copying to a slave.
use crate::common::tool::{Run, command};
use crate::common::{Pair, Server, files};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use uringmq_kit::{Client, eventually};
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::offset::ConsumerOffsetTable;
use uringmq_proto::body::parse;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_proto::codes::request;

fn create_topics(client: &mut Client, names: &[String]) {
    let list: Vec<Value> =
        names.iter().map(|name| json!({"topicName": name, "readQueueNums": 4, "writeQueueNums": 4})).collect();
    client.ok(request::UPDATE_AND_CREATE_TOPIC_LIST, &[], json!({"topicConfigList": list}).to_string().as_bytes());
}

fn create_groups(client: &mut Client, names: &[String]) {
    let list: Vec<Value> = names.iter().map(|name| json!({"groupName": name})).collect();
    client.ok(
        request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
        &[],
        json!({"groupConfigList": list}).to_string().as_bytes(),
    );
}

fn names(prefix: &str, count: usize, width: usize) -> Vec<String> {
    (0..count).map(|nth| format!("{prefix}{nth:0width$}")).collect()
}

fn topics(client: &mut Client) -> TopicConfigSerializeWrapper {
    parse(&client.ok(request::GET_ALL_TOPIC_CONFIG, &[], b"").body).unwrap()
}

fn groups(client: &mut Client) -> SubscriptionGroupWrapper {
    parse(&client.ok(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[], b"").body).unwrap()
}

fn journals(server: &Server) -> [bool; 2] {
    ["topics.json.journal", "subscriptionGroup.json.journal"].map(|file| server.table(file).exists())
}

/// Grows the topic and group tables until changes are journaled, and then applies every kind of change.
pub(crate) fn change_tables(client: &mut Client) {
    create_topics(client, &names("T", 300, 3));
    create_groups(client, &names("g", 300, 3));
    client.delete_topic("T001");
    client.create_topic("T002", 9);
    client.delete_group("g001");
    client.ok(
        request::UPDATE_AND_GET_GROUP_FORBIDDEN,
        &[("group", "g002"), ("topic", "T002"), ("readable", "false")],
        b"",
    );
    client.create_batch_topic("Batched", "1");
    client.send_inner_batch("Batched", 0, "key", 3);
    client.sent("Auto", 0, "", b"acknowledged");
}

/// Whether the last changes of [`change_tables`] are only in the journals.
pub(crate) fn has_journaled_changes(server: &Server) -> bool {
    journals(server) == [true; 2] && !fs::read_to_string(server.table("topics.json")).unwrap().contains("Auto")
}

/// A server that was killed with changes of every kind in both journals.
fn killed(name: &str) -> Server {
    let mut server = Server::stopped(name, "shards=2");
    // Retry, because the broker may merge the journals into the JSON files just before the kill.
    let has_journals = (0..10).any(|_| {
        let _ = fs::remove_dir_all(server.store());
        server.start_stopped();
        change_tables(&mut server.client());
        server.kill();
        has_journaled_changes(&server)
    });
    assert!(has_journals);
    server
}

fn verify_tables(topics: &TopicConfigSerializeWrapper, groups: &SubscriptionGroupWrapper) {
    let queues =
        ["T000", "T001", "T002", "T299", "Auto"].map(|name| Some(topics.topic_config_table.get(name)?.read_queue_nums));
    assert_eq!(queues, [Some(4), None, Some(9), Some(4), Some(4)]);
    assert_eq!(
        ["g000", "g001", "g299"].map(|name| groups.subscription_group_table.contains_key(name)),
        [true, false, true]
    );
    assert_eq!(groups.forbidden_table["g002"]["T002"], 4);
}

fn verify_files(server: &Server) {
    let text = |file| fs::read(server.table(file)).unwrap();
    verify_tables(&parse(&text("topics.json")).unwrap(), &parse(&text("subscriptionGroup.json")).unwrap());
}

/// Starts the server, which must serve the changes of [`change_tables`] and merge its journals into the JSON files.
pub(crate) fn verify(server: &mut Server) {
    let mut client = server.resume();
    verify_tables(&topics(&mut client), &groups(&mut client));
    assert_eq!(client.pull_all("Auto", 0, 0, 1)[0].body, b"acknowledged");
    assert_eq!(client.bounds("Batched", 0), (0, 3));
    assert!(eventually(|| journals(server) == [false; 2]));
    verify_files(server);
}

#[test]
fn journaled_changes_survive_a_kill_and_are_merged_while_the_broker_runs() {
    let mut server = killed("limits-journal");
    verify(&mut server);
    let has = |server: &Server, name| fs::read_to_string(server.table("topics.json")).unwrap().contains(name);
    server.client().create_topic("Folded", 1);
    assert!(eventually(|| has(&server, "Folded") && journals(&server) == [false; 2]));
    server.client().create_topic("Stopped", 1);
    assert!(server.stop().success());
    assert!(has(&server, "Stopped") && journals(&server) == [false; 2]);
}

#[test]
fn journals_of_format_1_are_replayed() {
    let mut server = Server::stopped("limits-journal-format", "");
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/journal-format-1.tar.gz");
    files::unpack(fixture.as_ref(), &server.dir);
    assert_eq!(journals(&server), [true; 2]);
    verify(&mut server);
}

#[test]
fn store_replay_merges_the_journals() {
    let server = killed("limits-journal-tool");
    let printed = command("store replay").arg(server.store()).run().succeeds();
    assert!(printed.contains("topics.json: wrote"), "{printed}");
    assert_eq!(journals(&server), [false; 2]);
    verify_files(&server);
}

#[test]
fn a_journal_is_not_replayed_over_a_table_that_another_broker_wrote_since() {
    let mut server = killed("limits-journal-outdated");
    let later = json!({"dataVersion": {"counter": 1, "timestamp": i64::MAX}, "topicConfigTable": {"Theirs": {}}});
    fs::write(server.table("topics.json"), later.to_string()).unwrap();
    server.start_stopped();
    let table = topics(&mut server.client()).topic_config_table;
    assert!(table.contains_key("Theirs") && !table.contains_key("Auto"));
    assert!(server.log().contains("newer than its journal") && server.table("topics.json.journal.outdated").exists());
}

#[test]
fn a_table_is_registered_in_parts_and_known_topics_follow_a_change_of_permission() {
    let mut server = Server::start("limits-parts", "");
    let all = names("T", 2500, 4);
    create_topics(&mut server.client(), &all);
    server.kill_and_start();
    let mut namesrv = server.namesrv_client();
    let mut all_have = |perm: i32| {
        all.iter().step_by(100).chain(all.last()).all(|topic| {
            let route = namesrv.call(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)], b"");
            String::from_utf8_lossy(&route.body).contains(&format!("\"perm\":{perm}"))
        })
    };
    assert!(eventually(|| all_have(6)));
    server.client().update_config("brokerPermission=4");
    assert!(eventually(|| all_have(4)));
}

/// Long names make the tables exceed the frame size limit with fewer entries.
#[test]
#[ignore = "takes minutes on a debug build; ./test.sh large-tables runs it"]
fn tables_beyond_a_frame_are_listed_and_copied() {
    const COUNT: usize = 26_000;
    // The connection to one broker is idle while the test waits for the other.
    let mut pair = Pair::new("limits-listed", "serverChannelMaxIdleTimeSeconds=3600", "replicateState=false");
    let (all_topics, all_groups) = (names("%RETRY%", COUNT, 245), names("g", COUNT, 240));
    let files = [
        (
            "topics.json",
            json!({"topicConfigTable": Value::from_iter(all_topics.iter().map(|name| (name, json!({"readQueueNums": 1}))))}),
        ),
        (
            "subscriptionGroup.json",
            json!({"subscriptionGroupTable": Value::from_iter(all_groups.iter().map(|name| (name, json!({}))))}),
        ),
        (
            "consumerOffset.json",
            json!({"offsetTable": Value::from_iter(all_topics.iter().zip(&all_groups).map(|(t, g)| (format!("{t}@{g}"), json!({"0": 0}))))}),
        ),
    ];
    let dir = pair.master.store().join("config");
    fs::create_dir_all(&dir).unwrap();
    for (file, table) in &files {
        fs::write(dir.join(file), table.to_string()).unwrap();
    }
    pair.master.start();
    pair.slave.start();
    let (mut master, mut slave) = (pair.master.client(), pair.slave.client());
    // The master's table changes all the time while the slave copies it.
    let mut nth = 0;
    // A debug build on a busy machine needs minutes for these tables.
    let patiently = |holds: &mut dyn FnMut() -> bool| (0..5).any(|_| eventually(&mut *holds));
    for client in [&master, &slave] {
        client.stream.set_read_timeout(Some(std::time::Duration::from_secs(300))).unwrap();
    }
    assert!(patiently(&mut || {
        nth += 1;
        if nth % 10 == 1 {
            master.create_topic("Changing", nth % 7 + 1);
        }
        slave.has_topic("Changing")
    }));
    assert!(patiently(&mut || slave.committed(&all_groups[COUNT - 1], &all_topics[COUNT - 1], 0) == Some(0)));
    let has_all = |listed: BTreeSet<&String>, all: &[String]| all.iter().all(|name| listed.contains(name));
    let listed = topics(&mut slave).topic_config_table;
    assert!(has_all(listed.keys().collect(), &all_topics));
    assert_eq!((listed[&all_topics[7]].read_queue_nums, listed[&all_topics[7]].perm), (1, 6));
    assert!(has_all(groups(&mut slave).subscription_group_table.keys().collect(), &all_groups));
    assert_eq!(
        parse::<ConsumerOffsetTable>(&master.ok(request::GET_ALL_CONSUMER_OFFSET, &[], b"").body)
            .unwrap()
            .rows()
            .count(),
        COUNT
    );
    let page = master.ok(request::GET_ALL_TOPIC_CONFIG, &[("topicSeq", "24500"), ("maxTopicNum", "1000")], b"");
    assert!(
        parse::<TopicConfigSerializeWrapper>(&page.body)
            .unwrap()
            .topic_config_table
            .keys()
            .eq(&all_topics[24_500..25_500])
    );
}
