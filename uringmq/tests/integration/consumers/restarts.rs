//! What a lone broker keeps over a restart.
use crate::common::halves::{self, COMMIT, HALF};
use crate::common::state::{GroupQueue, LOG_ONLY, assert_success, bodies, log_records, queue_count, shards};
use crate::common::{Client, Pop, Popped, Server, eventually, test_dir};
use crate::failover::state::deliveries::{self, Deliveries};
use crate::failover::state::holders::Holders;
use crate::faults::full_disk::Disk;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use uringmq_proto::codes::request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
use uringmq_proto::codes::response::SERVICE_NOT_AVAILABLE;
use uringmq_proto::names::{TRANS_CHECK_MAX_TIME_TOPIC, TRANS_CONSUMER};

const READERS: GroupQueue<'_> = GroupQueue { group: "readers", topic: "T", queue: 0 };

/// Starts a broker that saves no offsets periodically, with the topic and group of [`READERS`].
fn start(name: &str, settings: &str) -> (Server, Client) {
    let server = Server::start(&format!("restarts-{name}"), &format!("{LOG_ONLY}\n{settings}"));
    let mut client = server.client();
    client.create_topic("T", 1);
    client.ok(UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &[], br#"{"groupName":"readers"}"#);
    (server, client)
}

fn resume(server: &mut Server) -> Client {
    server.start_stopped();
    server.client()
}

fn after_kill(server: &mut Server) -> Client {
    server.kill();
    resume(server)
}

fn after_stop(server: &mut Server) -> Client {
    assert!(server.stop().success());
    resume(server)
}

fn config(server: &Server) -> PathBuf {
    server.store().join("config")
}

fn edit(server: &Server, file: &str, old: &str, new: &str) {
    let path = config(server).join(file);
    let text = std::fs::read_to_string(&path).expect("a table");
    assert!(text.contains(old), "{text}");
    std::fs::write(path, text.replace(old, new)).expect("written");
}

fn pop_in_order(client: &mut Client, attempt: &str) -> Option<Popped> {
    client.pop(&Pop { attempt, count: 1, invisible_ms: 600_000, ..Pop::of("T", "readers") }).messages.pop()
}

#[test]
fn an_acknowledged_fifo_message_neither_blocks_its_queue_nor_repeats_after_a_kill() {
    let (mut server, mut client) = start("fifo", &shards(1));
    client.send_many("T", 0, "", 2);
    let first = pop_in_order(&mut client, "first").expect("a message");
    // The stop saves the batch as unacknowledged, as the periodic save does during a long job.
    after_stop(&mut server).acked("readers", &first);
    let next = pop_in_order(&mut after_kill(&mut server), "second");
    assert_eq!(next.map(|popped| popped.offset), Some(1));
}

#[test]
fn locks_and_fifo_queues_keep_their_holders() {
    for count in [1, 8] {
        let (mut server, mut client) = start(&format!("holders-{count}"), &shards(count));
        Holders::take(&mut client, "Killed").assert_kept(&mut after_kill(&mut server));
        Holders::take(&mut server.client(), "Stopped").assert_kept(&mut after_stop(&mut server));
    }
}

#[test]
fn a_kill_repeats_no_timer_delayed_message_or_commit() {
    let (mut server, mut client) = start("deliveries", deliveries::SETTINGS);
    let mut deliveries = Deliveries::new(&mut client);
    deliveries.run(&mut client);
    deliveries.assert_each_once(&mut after_kill(&mut server));
}

#[test]
fn a_first_commit_inside_a_pull_survives_a_kill() {
    for logs_state in [true, false] {
        let (mut server, mut client) = start(&format!("pull-{logs_state}"), &format!("replicateState={logs_state}"));
        client.send_many("T", 0, "", 5);
        READERS.ask_committing_pull(&mut client, 3, 0);
        assert_success("the pull", client.receive().expect("a response"));
        assert_eq!(READERS.offset(&mut after_kill(&mut server)), Some(3), "replicateState={logs_state}");
    }
}

#[test]
fn a_commit_that_is_repeated_after_a_restart_is_stored_once() {
    let settings = "transactionOpBatchInterval=20\ntransactionCheckInterval=50\ntransactionTimeOut=1\n\
                    transactionCheckMax=2";
    let (mut server, mut client) = start("commit", settings);
    let mut producer = server.client();
    halves::join(&mut producer, "silent");
    let keys = ["discarded", "late", "checked"];
    let [discarded, late] = [keys[0], keys[1]].map(|key| halves::send_half(&mut client, "T", 0, "silent", key, &[]));
    assert!(eventually(|| bodies(&mut client, TRANS_CHECK_MAX_TIME_TOPIC).len() == 2));
    halves::end(&mut client, "silent", &discarded, COMMIT);
    let checked = halves::send_half(&mut client, "T", 0, "silent", keys[2], &[]);
    assert!(eventually(|| halves::next_check(&mut producer).0.key == checked.key));
    halves::end(&mut client, "silent", &checked, COMMIT);
    let prompt = halves::send_half(&mut client, "T", 0, "silent", "prompt", &[]);
    halves::end(&mut client, "silent", &prompt, COMMIT);
    assert!(eventually(|| client.stored_offset(TRANS_CONSUMER, HALF, 0) == Some(client.bounds(HALF, 0).1)));
    // The state log lists only the latest transactions. Without it, these count as old ones.
    server.settings.push_str("\nreplicateState=false");
    let mut client = after_stop(&mut server);
    for half in [discarded, checked, prompt, late] {
        halves::end(&mut client, "silent", &half, COMMIT);
    }
    assert_eq!(bodies(&mut client, "T"), ["discarded", "checked", "prompt", "late"]);
}

#[test]
fn a_table_that_was_edited_after_a_kill_is_not_overwritten() {
    let (mut server, mut client) = start("edited", "");
    client.create_topic("Edited", 37);
    server.kill();
    edit(&server, "topics.json", "QueueNums\":37", "QueueNums\":5");
    let mut client = resume(&mut server);
    assert_eq!(queue_count(&mut client, "Edited"), Some(5));
    // The file is still the operator's, but it is now older than the log.
    for offset in [1, 2] {
        assert_success("a commit", READERS.commit(&mut client, offset));
    }
    let mut client = after_kill(&mut server);
    assert_eq!((queue_count(&mut client, "Edited"), READERS.offset(&mut client)), (Some(5), Some(2)));
}

#[test]
fn a_restored_config_directory_is_not_overwritten() {
    let (mut server, mut client) = start("restored", "");
    assert_success("a commit", READERS.commit(&mut client, 1));
    assert!(server.stop().success());
    let backup = server.dir.join("backup");
    assert!(Command::new("cp").arg("-a").arg(config(&server)).arg(&backup).status().expect("cp").success());
    assert_success("a commit", READERS.commit(&mut resume(&mut server), 2));
    assert!(server.stop().success());
    std::fs::remove_dir_all(config(&server)).expect("removed");
    std::fs::rename(backup, config(&server)).expect("restored");
    assert_eq!(READERS.offset(&mut resume(&mut server)), Some(1));
    assert_eq!(READERS.offset(&mut after_kill(&mut server)), Some(1));
}

#[test]
fn a_run_without_the_state_log_outdates_its_records() {
    let (mut server, mut client) = start("interlude", "");
    assert!(READERS.lock(&mut client, "first"));
    assert_success("a commit", READERS.commit(&mut after_stop(&mut server), 1));
    server.settings.push_str("\nreplicateState=false");
    assert_success("a commit", READERS.commit(&mut after_kill(&mut server), 2));
    server.settings.push_str("\nreplicateState=true");
    after_stop(&mut server);
    let mut client = after_kill(&mut server);
    assert_eq!(READERS.offset(&mut client), Some(2));
    assert!(READERS.lock(&mut client, "second"));
}

#[test]
fn state_outlives_the_segment_of_its_records() {
    let settings = "mappedFileSizeCommitLog=1048576\ncommitLogBytesMax=4194304\ncleanResourceInterval=100";
    let (mut server, mut client) = start("expired", settings);
    client.sent("T", 0, "", b"first");
    assert!(READERS.lock(&mut client, "first"));
    for offset in [0, 1] {
        assert_success("a commit", READERS.commit(&mut client, offset));
    }
    for _ in 0..7 {
        client.sent("T", 0, "", &vec![7; 600_000]);
    }
    assert!(eventually(|| client.bounds("T", 0).0 > 0));
    let mut client = after_kill(&mut server);
    assert_eq!(READERS.offset(&mut client), Some(1));
    assert!(!READERS.lock(&mut client, "second"));
}

#[test]
fn consumers_and_operators_go_on_while_the_log_has_no_space() {
    let Some(disk) = Disk::mount(&test_dir("restarts-full-disk")) else { return };
    let settings = format!(
        "storePathRootDir={}\nmappedFileSizeCommitLog=4194304\ncleanResourceInterval=600000",
        disk.0.join("store").display()
    );
    let (mut server, mut client) = start("full", &settings);
    client.create_topic("Filler", 1);
    client.sent("T", 0, "", b"first");
    let mut ballast = std::fs::File::create(disk.0.join("ballast")).expect("the ballast");
    assert!((0..1000).any(|_| ballast.write_all(&vec![7; 1 << 18]).is_err()));
    // Leave space for the tables, but not for a segment.
    ballast.set_len(ballast.metadata().expect("its size").len() - (1 << 20)).expect("shortened");
    ballast.sync_all().expect("a sync");
    for bytes in [1 << 18, 1 << 14, 1 << 10, 1] {
        assert!((0..1000).any(|_| client.send("Filler", 0, "", &vec![7; bytes]).code == SERVICE_NOT_AVAILABLE));
    }
    assert!(READERS.lock(&mut client, "first"));
    let popped = pop_in_order(&mut client, "first").expect("a message");
    client.acked("readers", &popped);
    client.delete_topic("Filler");
    assert!(server.log().contains("failed to write the state log"), "{}", server.log());
    let mut client = after_kill(&mut server);
    assert_eq!((queue_count(&mut client, "Filler"), READERS.offset(&mut client)), (None, Some(1)));
}

#[test]
fn a_broker_without_changes_adds_nothing_to_its_log() {
    let mut server = Server::start("restarts-idle", "");
    assert!(server.stop().success());
    assert_eq!(log_records(&server), []);
    let mut client = resume(&mut server);
    client.create_topic("T", 1);
    assert!(READERS.lock(&mut client, "first"));
    assert!(server.stop().success());
    let records = log_records(&server);
    resume(&mut server);
    assert!(READERS.lock(&mut after_kill(&mut server), "first"));
    assert!(server.stop().success());
    assert_eq!(log_records(&server), records);
}
