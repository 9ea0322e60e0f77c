//! Stores of Apache RocketMQ 5.5.0 that has used its RocksDB engines. Each was saved before or after the remedy that the
//! refusal names. Messages are in queue 0 of the topic `T`, and the group is `g`.
use crate::common::Server;
use crate::common::files::{files_in, flip, open, tar};
use crate::common::tool::{Run, command};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;
use uringmq_kit::{Client, Pop, now_ms, props, texts};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/apache-rocksdb.tar.gz");
/// Shortly after the stores were written.
const WRITTEN_MS: i64 = 1_799_418_600_000;
const SETTINGS: &str = "brokerName=broker-a\nmappedFileSizeConsumeQueue=20000\nmappedFileSizeTimerLog=1048576";

fn unpacked(test: &str, store: &str) -> Server {
    let server = Server::stopped(&format!("rocksdb-{test}-{store}"), SETTINGS);
    tar(&server.dir, "-xzf", Path::new(FIXTURE), &["--no-same-owner", "--touch", store]);
    fs::rename(server.dir.join(store), server.store()).unwrap();
    server
}

/// Asserts that both the check and the start refuse the store, with all these words.
fn assert_refused(server: &mut Server, words: &[&str]) {
    let checked = command("store check").arg(server.store()).run();
    assert_eq!(checked.code, Some(1), "{}", checked.said());
    for said in [checked.stdout, server.refusal()] {
        assert!(words.iter().all(|word| said.contains(word)), "{words:?} in {said}");
    }
}

fn opened(server: &mut Server) -> Client {
    command("store check").arg(server.store()).run().succeeds();
    server.resume()
}

/// Like `opened`, with a clock at which the store's timers have not outlived the wheel.
fn opened_in_time(server: &mut Server) -> Client {
    server.use_clock().elapse((WRITTEN_MS - now_ms()) / 1000).unwrap();
    opened(server)
}

/// Counts the messages of `T` once all earlier timers have had their turn.
fn count_after_timers(client: &mut Client) -> usize {
    client.sent("T", 0, &props(&[("TIMER_DELAY_SEC", "1")]), b"last");
    client.await_body("T", 0, 0, b"last");
    client.stored_messages("T", 0).len() - 1
}

#[test]
fn a_store_with_default_settings_opens() {
    let mut server = unpacked("opens", "default");
    assert!(server.store().join("rocksdbstore/CURRENT").exists());
    assert_eq!(texts(&opened(&mut server).stored_messages("T", 0)), ["0"]);
}

/// Of 405 pops, 400 are acknowledged. In the killed store, a table has them all, and only the write-ahead log the
/// acknowledgements.
#[test]
fn pops_in_flight_are_refused_until_they_are_exported() {
    for store in ["pops-open", "pops-killed"] {
        assert_refused(&mut unpacked("pops", store), &["kvStore", "in flight: 5.", "exportPopRecord"]);
    }
    let mut server = unpacked("pops", "pops-exported");
    let mut client = opened_in_time(&mut server);
    // Apache's engine has not committed its last batch. With that skipped, only the exported pops bring messages back.
    assert_eq!(client.committed("g", "T", 0), Some(384));
    client.commit("g", "T", 0, 405);
    let popped = client.pop_all(&Pop::of("T", "g"), 5);
    let mut bodies = Vec::from_iter(popped.iter().map(|it| it.body()));
    bodies.sort();
    assert_eq!(bodies, ["400", "401", "402", "403", "404"]);
}

#[test]
fn delivered_timers_are_refused_until_the_wheel_has_passed_them() {
    assert_refused(&mut unpacked("timers", "timers-delivered"), &["delivered again: 5.", "timerRocksDBStopScan=true"]);
    let mut server = unpacked("timers", "timers-switched");
    assert_eq!(count_after_timers(&mut opened_in_time(&mut server)), 5);
}

/// The wheel has passed these 50, and they are in a compressed table.
#[test]
fn waiting_timers_are_refused_until_they_are_delivered() {
    assert_refused(&mut unpacked("timers", "timers-waiting"), &["are waiting", "stop it after 20"]);
    let mut server = unpacked("timers", "timers-drained");
    assert_eq!(count_after_timers(&mut opened_in_time(&mut server)), 51);
}

#[test]
fn open_transactions_are_refused_until_they_have_ended() {
    assert_refused(&mut unpacked("halves", "transactions-open"), &["open transactions: 2."]);
    let mut server = unpacked("halves", "transactions-ended");
    fs::write(server.store().join("abort"), "").unwrap();
    assert_refused(&mut server, &["did not stop cleanly"]);
    fs::remove_file(server.store().join("abort")).unwrap();
    assert_eq!(opened(&mut server).stored_messages("T", 0).len(), 3);
    server.kill_and_start();
}

/// `tables` has a database for each table, and an old export. `shared` has one database, no export, and its key index in
/// RocksDB. The consume queues of both are in RocksDB.
#[test]
fn outdated_tables_are_refused_until_they_are_exported() {
    for layout in ["tables", "shared"] {
        let words = ["topics.json", "subscriptionGroup.json", "consumerOffset.json", "rocksDBConfigToJson"];
        assert_refused(&mut unpacked("tables", &format!("{layout}-outdated")), &words);
        let mut server = unpacked("tables", &format!("{layout}-exported"));
        let mut client = server.resume();
        assert!(client.has_topic("New"));
        assert_eq!(client.committed("g", "T", 0), Some(3));
        assert_eq!(texts(&client.stored_messages("T", 0)), ["0", "1", "2", "3", "4"]);
        assert_eq!(texts(&client.query("T", "k4", &[]).1), ["4"]);
    }
    assert_refused(&mut unpacked("tables", "tables-v2"), &["config/rdb", "exportMetadata"]);
}

#[test]
fn a_damaged_database_is_refused() {
    let mut server = unpacked("damaged", "pops-killed");
    let files = files_in(&server.store().join("kvStore"));
    flip(files.iter().rfind(|file| file.extension().is_some_and(|it| it == "log")).unwrap(), 20, 1);
    assert_refused(&mut server, &["kvStore", "damaged record"]);
}

/// Releases that did not read the databases have served such stores.
#[test]
fn a_database_counts_only_if_apache_has_opened_it_since_the_store_was_served() {
    let mut server = unpacked("served", "pops-open");
    let (database, aside) = (server.store().join("kvStore"), server.dir.join("aside"));
    fs::rename(&database, &aside).unwrap();
    opened(&mut server).commit("other", "T", 0, 1);
    assert!(server.stop().success());
    fs::rename(&aside, &database).unwrap();
    opened(&mut server);
    assert!(server.stop().success());

    // A copy has new modification times.
    fs::rename(server.store(), &aside).unwrap();
    Command::new("cp").arg("-R").arg(&aside).arg(server.store()).run().succeeds();
    opened(&mut server).commit("other", "T", 0, 2);
    assert!(server.stop().success());

    open(&database.join("CURRENT")).set_modified(SystemTime::now()).unwrap();
    assert_refused(&mut server, &["in flight: 5."]);
}
