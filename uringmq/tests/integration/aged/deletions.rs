//! An interrupted deletion needs no scan of the log, and earlier deletions do not make the next one cost more.
//!
//! A broker records each deletion in the two [`TABLES`], so that a rebuild does not bring the old messages back. A
//! large table gets its latest changes in a *journal* beside it. The *heirs* of a deleted topic are the groups that
//! consumed it.
use crate::common::files::read_json;
use crate::common::{Pair, Process, Server};
use serde_json::{Map, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};
use uringmq_kit::{Client, now_ms, props, wait_for};
use uringmq_proto::codes::request::DELETE_TOPIC_IN_BROKER;
use uringmq_proto::codes::response;
use uringmq_proto::names::lite_queue;

const QUEUES: i32 = 16;
const MIB: u64 = 1 << 20;
const TABLES: [&str; 2] = ["generations.json", "deletedTopics.json"];
const SHORT_LOG: &str = "mappedFileSizeCommitLog=1048576\ncommitLogBytesMax=3145728\ncleanResourceInterval=100";

fn fill_log(client: &mut Client, mib: u64) {
    for _ in 0..mib * 4 {
        client.sent("Filler", 0, "", &vec![7; MIB as usize / 4]);
    }
}

fn create_used_topic(client: &mut Client) {
    client.create_group("g");
    client.create_topic("T", QUEUES);
    for queue in 0..QUEUES {
        client.sent("T", queue, "", b"old");
    }
    assert_eq!(client.commit("g", "T", 0, 1).code, response::SUCCESS);
}

/// Polls without a pause, because the steps of a deletion take less than a millisecond.
fn kill_when(process: &mut Process, is_due: impl Fn(&Path) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_due(&process.store()) {
        assert!(Instant::now() < deadline, "the deletion has not reached this step");
        std::thread::yield_now();
    }
    process.kill();
}

fn names_topic(store: &Path, table: &str) -> bool {
    fs::read_to_string(store.join("config").join(table)).is_ok_and(|text| text.contains("\"T\""))
}

fn lacks_a_queue(store: &Path) -> bool {
    fs::read_dir(store.join("consumequeue/T")).map_or(0, Iterator::count) < QUEUES as usize
}

#[track_caller]
fn assert_short_scan(process: &Process) {
    let scanned = process.logged_number("scanned");
    assert!(scanned < MIB, "the start scanned {scanned} bytes");
}

fn kill_master_at_each_step(name: &str, settings: &str) {
    let steps: [fn(&Path) -> bool; 3] =
        [lacks_a_queue, |store| !names_topic(store, "topics.json"), |store| names_topic(store, "generations.json")];
    for (index, step) in steps.into_iter().enumerate() {
        let mut server = Server::start(&format!("{name}-{index}"), settings);
        create_used_topic(&mut server.client());
        fill_log(&mut server.client(), 2);
        let mut client = server.restart();
        client.ask(DELETE_TOPIC_IN_BROKER, 0, &[("topic", "T")], b"");
        kill_when(&mut server, step);

        let mut client = server.resume();
        assert_short_scan(&server);
        assert!(!client.has_topic("T"), "step {index}");
        client.create_topic("T", QUEUES);
        assert!((0..QUEUES).all(|queue| client.sent("T", queue, "", b"new").queue_offset == 0), "step {index}");
        assert_eq!(client.committed("g", "T", 0), Some(0), "step {index}");
    }
}

#[test]
fn a_killed_master_finishes_a_deletion_without_a_scan() {
    kill_master_at_each_step("aged-deletion-killed", "shards=2");
}

#[test]
fn a_killed_master_without_a_state_log_finishes_a_deletion_without_a_scan() {
    kill_master_at_each_step("aged-deletion-killed-unlogged", "shards=2\nreplicateState=false");
}

fn kill_slave(name: &str, settings: &str) {
    let mut pair = Pair::start(name, &format!("slaveTablesPeriodMs=100\n{settings}"), "");
    let mut master = pair.master.client();
    create_used_topic(&mut master);
    fill_log(&mut master, 2);
    wait_for("the topics", || pair.slave.client().has_topic("Filler"));
    pair.slave.client().await_end("Filler", 0, 8);
    pair.slave.restart();
    master.create_topic("Seen", 1);
    wait_for("the master's table", || pair.slave.client().has_topic("Seen"));
    master.ask(DELETE_TOPIC_IN_BROKER, 0, &[("topic", "T")], b"");
    kill_when(&mut pair.slave, lacks_a_queue);

    pair.slave.start();
    assert_short_scan(&pair.slave);
    wait_for("the deletion", || !pair.slave.client().has_topic("T"));
}

#[test]
fn a_killed_slave_finishes_a_deletion_without_a_scan() {
    kill_slave("aged-deletion-slave", "");
}

#[test]
fn a_killed_polling_slave_finishes_a_deletion_without_a_scan() {
    kill_slave("aged-deletion-polling", "replicateState=false");
}

#[test]
fn a_kill_during_the_expiry_of_a_lite_topic_causes_no_scan() {
    let settings = "enableLmq=true\nenableMultiDispatch=true\nminLiteTTl=0\nliteTtlCheckInterval=20";
    let mut server = Server::stopped("aged-deletion-lite", settings);
    let clock = server.use_clock();
    let mut client = server.resume();
    let queue = lite_queue("P", "a");
    client.create_topic_with("P", "1", "+message.type=LITE,+lite.topic.expiration=10");
    client.sent("P", 0, &props(&[("__LITE_TOPIC", "a")]), b"old");
    fill_log(&mut client, 2);
    assert_eq!(server.restart().bounds(&queue, 0), (0, 1));
    clock.elapse(660).unwrap();
    kill_when(&mut server, |store| !store.join("consumequeue").join(&queue).exists());

    assert_eq!(server.resume().bounds(&queue, 0), (0, 0));
    assert_short_scan(&server);
}

/// Gives a stopped broker with a message 300 deletions from an hour ago. The group `g` consumed the oldest topic.
fn plant_deletions(process: &Process) {
    let deletion = |n| (format!("Old{n}"), json!({"offset": 1, "time": now_ms() - 3_600_000 + n}));
    let topics = Map::from_iter((0..300).map(deletion));
    let offsets = Map::from_iter(topics.keys().map(|name| (name.clone(), json!(1))));
    for (table, rows) in TABLES.into_iter().zip([json!({"topics": topics, "heirs": {"Old0": ["g"]}}), json!(offsets)]) {
        fs::write(process.table(table), rows.to_string()).unwrap();
    }
}

fn pair_with_deletions(name: &str, settings: &str) -> Pair {
    let mut pair = Pair::start_master(name, settings, "");
    create_used_topic(&mut pair.master.client());
    assert!(pair.master.stop().success());
    plant_deletions(&pair.master);
    pair.master.start();
    pair.slave.start();
    pair.slave.await_log("installed the master's snapshot");
    pair
}

fn create_and_delete(client: &mut Client, topic: &str) {
    client.create_topic(topic, 1);
    client.sent(topic, 0, &props(&[("KEYS", "old")]), b"old");
    client.delete_topic(topic);
}

fn journal_of(process: &Process, table: &str) -> String {
    fs::read_to_string(process.table(&format!("{table}.journal"))).unwrap_or_default()
}

fn has_saved(process: &Process, topic: &str) -> [bool; 2] {
    let text = |table| fs::read_to_string(process.table(table)).unwrap_or_default() + &journal_of(process, table);
    TABLES.map(|table| text(table).contains(&format!("\"{topic}\"")))
}

/// For each table: its inode and modification time, which change when it is rewritten; its size; and the size of its
/// journal.
fn versions(process: &Process) -> [((u64, i64), usize, usize); 2] {
    TABLES.map(|table| {
        let file = fs::metadata(process.table(table)).unwrap();
        ((file.ino(), file.mtime_nsec()), file.len() as usize, journal_of(process, table).len())
    })
}

#[test]
fn a_deletion_writes_only_its_own_rows() {
    let pair = pair_with_deletions("aged-deletion-bytes", "");
    let mut client = pair.master.client();
    let mut delete = |topic| {
        create_and_delete(&mut client, topic);
        wait_for("the slave's save", || has_saved(&pair.slave, topic) == [true; 2]);
        [versions(&pair.master), versions(&pair.slave)].concat()
    };
    for ((old_file, _, old_journal), (file, bytes, journal)) in delete("First").into_iter().zip(delete("Second")) {
        let written = journal - old_journal + if file == old_file { 0 } else { bytes };
        assert!(written < 400, "{written} bytes were written to one table");
    }
}

/// Returns a killed server that has the deletion of `T` only in its journals, and has created `T` again.
fn killed_with_journals(name: &str, settings: &str) -> Server {
    let mut server = Server::start(name, settings);
    server.client().sent("Filler", 0, "", b"x");
    assert!(server.stop().success());
    plant_deletions(&server);
    let mut client = server.resume();
    create_and_delete(&mut client, "First");
    create_and_delete(&mut client, "T");
    client.create_topic("T", 1);
    if !settings.contains("replicateState=false") {
        let rows = journal_of(&server, TABLES[0]).matches(r#""names":[""#).count();
        server.await_saved("stateLog.json", &format!(r#""journaledGenerations":{rows}"#));
    }
    server.kill();
    assert!(TABLES.iter().all(|table| journal_of(&server, table).contains("\"T\"")));
    fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
    server
}

#[track_caller]
fn assert_old_message_is_gone(mut client: Client) {
    assert_eq!((client.bounds("T", 0), client.query("T", "old", &[]).1.len()), ((0, 0), 0));
}

#[test]
fn a_journal_extends_the_backup_of_a_damaged_table() {
    let mut server = killed_with_journals("aged-deletion-backup", "replicateState=false");
    for table in TABLES {
        fs::write(server.table(table), "{").unwrap();
    }
    assert_old_message_is_gone(server.resume());
}

#[test]
fn the_state_log_replaces_lost_journals() {
    let mut server = killed_with_journals("aged-deletion-lost", "flushConsumerOffsetInterval=100");
    for table in TABLES {
        fs::remove_file(server.table(&format!("{table}.journal"))).unwrap();
    }
    assert_old_message_is_gone(server.resume());
}

#[test]
fn a_clean_stop_leaves_all_deletions_in_the_tables() {
    let mut server = killed_with_journals("aged-deletion-stop", "replicateState=false");
    create_and_delete(&mut server.resume(), "Later");
    assert!(server.stop().success());
    assert_eq!(TABLES.map(|table| journal_of(&server, table)), ["", ""]);
    assert_eq!(["T", "Later"].map(|topic| has_saved(&server, topic)), [[true; 2]; 2]);
}

#[test]
fn deletions_that_the_log_has_passed_are_forgotten_unless_a_consumer_remains() {
    let settings = format!("{SHORT_LOG}\nflushConsumerOffsetInterval=200");
    let mut pair = pair_with_deletions("aged-deletion-forgotten", &settings);
    let mut client = pair.master.client();
    for _ in 0..6 {
        fill_log(&mut client, 1);
        let end = client.log_range().end;
        wait_for("the slave's copy", || pair.slave.client().log_range().end >= end);
    }
    for broker in [&mut pair.slave, &mut pair.master] {
        // A journal names a row that it removes.
        let is_removed =
            |index: usize| journal_of(broker, TABLES[index]).contains("Old1") || !has_saved(broker, "Old1")[index];
        wait_for("the removal", || (0..TABLES.len()).all(is_removed));
        assert!(broker.stop().success());
        let generations = read_json(&broker.table(TABLES[0]));
        // The broker keeps the newest 256 settled deletions, and `Old0` because its group still exists.
        assert_eq!(generations["topics"].as_object().unwrap().len(), 256 + 1);
        assert_eq!((&generations["heirs"], has_saved(broker, "Old1")), (&json!({"Old0": ["g"]}), [false; 2]));
    }
}
