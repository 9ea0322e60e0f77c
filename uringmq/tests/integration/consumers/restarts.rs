//! What a lone broker keeps over a restart.
use crate::common::disk::Disk;
use crate::common::halves::{self, COMMIT, HALF};
use crate::common::state::{GroupQueue, LOG_ONLY, assert_success, bodies, log_records, queue_count, shards};
use crate::common::workloads::deliveries::{self, Deliveries};
use crate::common::workloads::holders::Holders;
use crate::common::{Server, copy_dir, test_dir};
use std::io::Write;
use std::path::PathBuf;
use uringmq_kit::{Client, Pop, Popped, eventually};
use uringmq_proto::codes::response::SERVICE_NOT_AVAILABLE;
use uringmq_proto::names::{TRANS_CHECK_MAX_TIME_TOPIC, TRANS_CONSUMER};

const READERS: GroupQueue<'_> = GroupQueue { group: "readers", topic: "T", queue: 0 };

/// Starts a broker that saves no offsets periodically, with the topic and group of [`READERS`].
fn start(name: &str, settings: &str) -> (Server, Client) {
    let server = Server::start(&format!("restarts-{name}"), &format!("{LOG_ONLY}\n{settings}"));
    let mut client = server.client_with_topic("T", 1);
    client.create_group("readers");
    (server, client)
}

fn config(server: &Server) -> PathBuf {
    server.store().join("config")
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
    server.restart().acked("readers", &first);
    let next = pop_in_order(&mut server.kill_and_start(), "second");
    assert_eq!(next.map(|popped| popped.offset), Some(1));
}

#[test]
fn locks_and_fifo_queues_keep_their_holders() {
    for count in [1, 8] {
        let (mut server, mut client) = start(&format!("holders-{count}"), &shards(count));
        Holders::take(&mut client, "Killed").assert_kept(&mut server.kill_and_start());
        Holders::take(&mut server.client(), "Stopped").assert_kept(&mut server.restart());
    }
}

#[test]
fn a_kill_repeats_no_timer_delayed_message_or_commit() {
    let (mut server, mut client) = start("deliveries", deliveries::SETTINGS);
    let mut deliveries = Deliveries::new(&mut client);
    deliveries.run(&mut client);
    deliveries.assert_each_once(&mut server.kill_and_start());
}

#[test]
fn a_first_commit_inside_a_pull_survives_a_kill() {
    for logs_state in [true, false] {
        let (mut server, mut client) = start(&format!("pull-{logs_state}"), &format!("replicateState={logs_state}"));
        client.send_many("T", 0, "", 5);
        READERS.ask_committing_pull(&mut client, 3, 0);
        assert_success("the pull", client.receive().expect("a response"));
        assert_eq!(READERS.offset(&mut server.kill_and_start()), Some(3), "replicateState={logs_state}");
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
    let mut client = server.restart();
    for half in [discarded, checked, prompt, late] {
        halves::end(&mut client, "silent", &half, COMMIT);
    }
    assert_eq!(bodies(&mut client, "T"), ["discarded", "checked", "prompt", "late"]);
}

#[test]
fn a_commit_whose_op_message_a_kill_has_prevented_gets_one_from_the_next_start() {
    // `LOG_ONLY` keeps the broker from writing op messages by itself.
    let (mut server, mut client) =
        start("commit-killed", "transactionCheckInterval=50\ntransactionTimeOut=1\ntransactionCheckMax=2");
    let mut producer = server.client();
    halves::join(&mut producer, "silent");
    let discarded = halves::send_half(&mut client, "T", 0, "silent", "discarded", &[]);
    assert!(eventually(|| bodies(&mut client, TRANS_CHECK_MAX_TIME_TOPIC).len() == 1));
    halves::end(&mut client, "silent", &discarded, COMMIT);
    let prompt = halves::send_half(&mut client, "T", 0, "silent", "prompt", &[]);
    halves::end(&mut client, "silent", &prompt, COMMIT);
    assert!(eventually(|| client.stored_offset(TRANS_CONSUMER, HALF, 0) == Some(client.bounds(HALF, 0).1)));
    // Its response shows that the state log has the progress of the checks too.
    assert_success("a commit", READERS.commit(&mut client, 1));
    server.kill_and_start();
    // The state log lists only the latest transactions. Without it, these count as old ones.
    server.settings.push_str("\nreplicateState=false");
    let mut client = server.restart();
    for half in [discarded, prompt] {
        halves::end(&mut client, "silent", &half, COMMIT);
    }
    assert_eq!(bodies(&mut client, "T"), ["discarded", "prompt"]);
}

#[test]
fn a_table_that_was_edited_after_a_kill_is_not_overwritten() {
    let (mut server, mut client) = start("edited", "");
    client.create_topic("Edited", 37);
    server.kill();
    server.edit_table("topics.json", "QueueNums\":37", "QueueNums\":5");
    let mut client = server.resume();
    assert_eq!(queue_count(&mut client, "Edited"), Some(5));
    // The file is still the operator's, but it is now older than the log.
    for offset in [1, 2] {
        assert_success("a commit", READERS.commit(&mut client, offset));
    }
    let mut client = server.kill_and_start();
    assert_eq!((queue_count(&mut client, "Edited"), READERS.offset(&mut client)), (Some(5), Some(2)));
}

#[test]
fn a_restored_config_directory_is_not_overwritten() {
    let (mut server, mut client) = start("restored", "");
    assert_success("a commit", READERS.commit(&mut client, 1));
    assert!(server.stop().success());
    let backup = server.dir.join("backup");
    copy_dir(&config(&server), &backup);
    assert_success("a commit", READERS.commit(&mut server.resume(), 2));
    assert!(server.stop().success());
    std::fs::remove_dir_all(config(&server)).expect("removed");
    std::fs::rename(backup, config(&server)).expect("restored");
    assert_eq!(READERS.offset(&mut server.resume()), Some(1));
    assert_eq!(READERS.offset(&mut server.kill_and_start()), Some(1));
}

#[test]
fn a_run_without_the_state_log_outdates_its_records() {
    let (mut server, mut client) = start("interlude", "");
    assert!(READERS.lock(&mut client, "first"));
    assert_success("a commit", READERS.commit(&mut server.restart(), 1));
    server.settings.push_str("\nreplicateState=false");
    assert_success("a commit", READERS.commit(&mut server.kill_and_start(), 2));
    server.settings.push_str("\nreplicateState=true");
    server.restart();
    let mut client = server.kill_and_start();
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
    let mut client = server.kill_and_start();
    assert_eq!(READERS.offset(&mut client), Some(1));
    assert!(!READERS.lock(&mut client, "second"));
}

#[test]
fn consumers_and_operators_go_on_while_the_log_has_no_space() {
    let Some(disk) = Disk::mount(&test_dir("restarts-full-disk")) else { return };
    let settings = format!("{}\nmappedFileSizeCommitLog=4194304\ncleanResourceInterval=600000", disk.store_setting());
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
    server.await_log("failed to write the state log");
    let mut client = server.kill_and_start();
    assert_eq!((queue_count(&mut client, "Filler"), READERS.offset(&mut client)), (None, Some(1)));
}

#[test]
fn a_broker_without_changes_adds_nothing_to_its_log() {
    let mut server = Server::start("restarts-idle", "");
    assert!(server.stop().success());
    assert_eq!(log_records(&server), []);
    let mut client = server.resume();
    client.create_topic("T", 1);
    assert!(READERS.lock(&mut client, "first"));
    assert!(server.stop().success());
    let records = log_records(&server);
    server.resume();
    assert!(READERS.lock(&mut server.kill_and_start(), "first"));
    assert!(server.stop().success());
    assert_eq!(log_records(&server), records);
}
