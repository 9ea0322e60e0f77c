//! One small file of a stopped broker is damaged, lost or replaced by an earlier copy.
//!
//! A *table* is one kind of metadata, such as the topics. The broker must rebuild it from the state log or from a
//! replica. `common/workloads/tables.rs` fills the tables in two stages, so that a copy from the first is an outdated
//! one.
use crate::common::findings::{await_finding, finding};
use crate::common::group::Group;
use crate::common::security::{ACL, as_acl_super_user, login, signing};
use crate::common::state::{GroupQueue, LOG_ONLY, assert_success, json_of, queue_count};
use crate::common::workloads::holders::Holders;
use crate::common::workloads::tables::{self, READERS, Stage};
use crate::common::{End, Node, Pair, Server, WAITING, start_slave};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, wait_for};
use uringmq_proto::codes::request::*;
use uringmq_proto::codes::response;

type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Copy, Debug)]
enum Fault {
    FlippedBit,
    Zeroed,
    Truncated,
    Deleted,
    RolledBack,
}

const FAULTS: [Fault; 5] = [Fault::FlippedBit, Fault::Zeroed, Fault::Truncated, Fault::Deleted, Fault::RolledBack];

/// The files in the store's root and in `config/`, except those of the timers.
fn small_files(store: &Path) -> Files {
    let entries = [store.to_owned(), store.join("config")].into_iter().flat_map(|dir| fs::read_dir(dir).unwrap());
    let entries = entries.flatten().filter(|entry| !entry.file_name().to_string_lossy().starts_with("timer"));
    entries.filter_map(|entry| Some((entry.path(), fs::read(entry.path()).ok()?))).collect()
}

fn inflict(fault: Fault, path: &Path, earlier: &Files) {
    let mut bytes = fs::read(path).unwrap_or_default();
    let half = bytes.len() / 2;
    match (fault, earlier.get(path)) {
        (Fault::FlippedBit, _) => {
            // A changed digit leaves the text valid.
            let at = bytes.iter().rposition(u8::is_ascii_digit).unwrap_or(half);
            bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1);
        }
        (Fault::Zeroed, _) => bytes[..half].fill(0),
        (Fault::Truncated, _) => bytes.truncate(half),
        (Fault::RolledBack, Some(copy)) => bytes.clone_from(copy),
        // A rollback removes a file that did not exist yet.
        (Fault::Deleted | Fault::RolledBack, _) => {
            let _ = fs::remove_file(path); // it may be gone already
            return;
        }
    }
    fs::write(path, bytes).unwrap();
}

/// Inflicts the fault on a table together with its backup, checksum file and journal.
fn inflict_on_all(fault: Fault, store: &Path, table: &str, earlier: &Files) {
    let files = small_files(store).into_keys().filter(|path| path.to_string_lossy().contains(table));
    assert!(files.inspect(|path| inflict(fault, path, earlier)).count() > 0, "{table}");
}

fn edit(store: &Path, table: &str, old: &str, new: &str) {
    let path = store.join("config").join(table);
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(old), "{text}");
    fs::write(path, text.replace(old, new)).unwrap();
}

/// All rows of the tables that requests can list.
fn rows(broker: &Node) -> [Value; 4] {
    let mut client = broker.client();
    let tables = [
        (GET_ALL_TOPIC_CONFIG, "/topicConfigTable"),
        (GET_ALL_SUBSCRIPTIONGROUP_CONFIG, "/subscriptionGroupTable"),
        (GET_ALL_MESSAGE_REQUEST_MODE, "/messageRequestModeMap"),
        (AUTH_LIST_USER, ""),
    ];
    tables.map(|(code, field)| json_of(&client.ok(code, &[], b"")).pointer(field).expect(field).clone())
}

fn pair(name: &str, both: &str) -> (Pair, Client) {
    let mut pair = Pair::start_master(name, &format!("{LOG_ONLY}\n{both}"), WAITING);
    start_slave(&mut pair);
    let client = pair.master.client();
    (pair, client)
}

fn restart(node: &mut Node, end: End, meanwhile: impl FnOnce(&Path)) {
    end.apply(node);
    meanwhile(&node.store());
    node.start();
}

/// A pair at [`Stage::Changed`], and the files that its master had at [`Stage::Established`].
fn changed_pair(name: &str) -> (Pair, Files) {
    let (mut pair, mut client) = pair(name, ACL);
    tables::establish(&mut client);
    let mut earlier = Files::new();
    restart(&mut pair.master, End::Stopped, |store| earlier = small_files(store));
    tables::change(&mut pair.master.client(), assert_success);
    (pair, earlier)
}

#[test]
#[ignore = "restarts a broker some 250 times"]
fn a_master_survives_every_fault_of_every_small_file() {
    let _root = as_acl_super_user();
    let (mut pair, earlier) = changed_pair("tables-every-file");
    restart(&mut pair.master, End::Stopped, |_| {});
    let (files, expected) = (small_files(&pair.master.store()), rows(&pair.master));
    for (nth, (path, fault)) in files.keys().flat_map(|path| FAULTS.map(|fault| (path, fault))).enumerate() {
        println!("{fault:?} {}", path.display());
        let end = if nth % 2 == 0 { End::Stopped } else { End::Killed };
        restart(&mut pair.master, end, |_| inflict(fault, path, &earlier));
        tables::assert_at_master(&pair.master, Stage::Changed);
        assert_eq!(rows(&pair.master), expected);
    }
    tables::await_at_slave(&pair.slave, Stage::Changed);
}

#[test]
fn the_master_of_a_pair_rebuilds_its_tables_and_spreads_no_loss() {
    let _root = as_acl_super_user();
    let (mut pair, earlier) = changed_pair("tables-pair");
    let holders = Holders::take(&mut pair.master.client(), "Held");
    let expected = rows(&pair.master);
    for (table, fault, end) in [
        ("topics.json", Fault::Deleted, End::Killed),
        ("consumerOffset.json", Fault::RolledBack, End::Stopped),
        ("subscriptionGroup.json", Fault::Zeroed, End::Stopped),
        ("generations.json", Fault::Truncated, End::Stopped),
        ("messageRequestMode.json", Fault::FlippedBit, End::Stopped),
        ("stateLog.json", Fault::Deleted, End::Killed),
        ("config/", Fault::Deleted, End::Stopped),
    ] {
        restart(&mut pair.master, end, |store| inflict_on_all(fault, store, table, &earlier));
        let found = finding(pair.master.addr, "tables");
        assert!(found.contains(table) && found.contains("restored"), "{table}: {found}");
        tables::assert_at_master(&pair.master, Stage::Changed);
        assert_eq!(rows(&pair.master), expected, "{table}");
    }
    restart(&mut pair.master, End::Stopped, |_| {});
    await_finding(pair.master.addr, "tables", "Fine");
    holders.assert_kept(&mut pair.master.client());
    tables::await_at_slave(&pair.slave, Stage::Changed);
}

#[test]
fn an_elected_slave_has_the_tables_that_its_files_lost() {
    let _root = as_acl_super_user();
    let mut group = Group::synced("tables-elected", 2, &format!("allAckInSyncStateSet=true\n{ACL}"));
    let mut client = group.client_of_master();
    tables::establish(&mut client);
    tables::change(&mut client, assert_success);
    tables::await_at_slave(&group.brokers[1], Stage::Changed);
    let expected = rows(&group.brokers[0]);
    restart(&mut group.brokers[1], End::Stopped, |store| {
        inflict_on_all(Fault::Deleted, store, "topics.json", &Files::new());
        edit(store, "consumerOffset.json", "Kept@readers", "Kept@seaders");
        edit(store, "consumerOffset.json", "stateLog", "stateLof");
        edit(store, "subscriptionGroup.json", "\"created\"", "\"breated\"");
        inflict(Fault::FlippedBit, &store.join("epochFileCheckpoint"), &Files::new());
    });
    group.in_sync(&[1, 2]);
    group.elect(1);
    let mut client = group.client_of_master();
    tables::assert_at_master(&group.brokers[1], Stage::Changed);
    assert_eq!((rows(&group.brokers[1]), client.stored_offset("seaders", "Kept", 0)), (expected, None));
}

#[test]
fn a_master_that_loses_its_users_gets_them_back_and_admits_nobody_meanwhile() {
    let _root = as_acl_super_user();
    let (mut pair, earlier) = changed_pair("tables-users");
    for fault in [Fault::Deleted, Fault::RolledBack, Fault::FlippedBit] {
        restart(&mut pair.master, End::Killed, |store| {
            inflict(fault, &store.join("config/accessControl.json"), &earlier)
        });
        tables::assert_at_master(&pair.master, Stage::Changed);
        await_finding(pair.master.addr, "users", "restored");
    }
    pair.slave.kill();
    restart(&mut pair.master, End::Killed, |store| {
        inflict_on_all(Fault::Deleted, store, "accessControl.json", &earlier)
    });
    let is_admitted = |master: &Node, user| tables::is_admitted(login(master.addr, user));
    assert!(!is_admitted(&pair.master, "root"), "the initial password may have been changed");
    assert_ne!(
        signing(pair.master.addr, "inner", "inner-s3cret").call(AUTH_LIST_USER, &[], b"").code,
        response::SUCCESS
    );
    pair.slave.start();
    wait_for("the users at the master", || is_admitted(&pair.master, "root"));
    assert_success("a commit that the slave confirms", READERS.commit(&mut pair.master.client(), 4));
    tables::assert_at_master(&pair.master, Stage::Changed);
    tables::await_at_slave(&pair.slave, Stage::Changed);
}

#[test]
fn tables_are_rebuilt_after_their_records_have_expired() {
    let (mut pair, mut client) = pair("tables-expired", "commitLogBytesMax=4194304\ncleanResourceInterval=100");
    let topic = |n| json!({"topicName": format!("t{n}"), "readQueueNums": 2, "writeQueueNums": 2, "perm": 6});
    let topics = json!({"topicConfigList": Value::from_iter((0..400).map(topic))});
    client.ok(UPDATE_AND_CREATE_TOPIC_LIST, &[], topics.to_string().as_bytes());
    (0..7).for_each(|_| _ = client.sent("t0", 0, "", &vec![7; 600_000]));
    wait_for("the expiry", || client.bounds("t0", 0).0 > 0);
    restart(&mut pair.master, End::Stopped, |store| {
        inflict_on_all(Fault::Deleted, store, "topics.json", &Files::new())
    });
    assert_eq!(queue_count(&mut pair.master.client(), "t399"), Some(2));
}

#[test]
fn a_lone_broker_keeps_an_edit_and_what_it_acknowledged() {
    let _root = as_acl_super_user();
    let mut server = Server::start("tables-lone", &format!("{ACL}{LOG_ONLY}"));
    tables::establish(&mut server.client());
    let mut client = server.restart();
    client.delete_topic("Recreated");
    client.create_topic("Recreated", 37);
    let holders = Holders::take(&mut client, "Held");
    assert_success("a commit", READERS.commit(&mut client, 4));
    server.kill();
    edit(&server.store(), "topics.json", "QueueNums\":37", "QueueNums\":5");
    edit(&server.store(), "consumerOffset.json", "Kept@rewound", "Kept@edited");
    edit(&server.store(), "accessControl.json", "rekeyed-s3cret", "edited");
    fs::remove_file(server.store().join("abort")).unwrap();
    server.start_stopped();
    await_finding(server.broker, "tables", "topics.json was changed outside the broker");
    await_finding(server.broker, "users", "changed outside the broker");
    let mut client = server.kill_and_start();
    let offsets = [READERS, GroupQueue { group: "edited", ..READERS }].map(|queue| queue.offset(&mut client));
    assert_eq!((queue_count(&mut client, "Recreated"), offsets), (Some(5), [Some(4), Some(2)]));
    assert!(tables::is_admitted(signing(server.broker, "rekeyed", "edited")));
    holders.assert_kept(&mut client);

    // The backup of the offsets lacks this commit, and the position is past its record.
    assert_success("a commit", READERS.commit(&mut client, 5));
    assert!(server.stop().success());
    inflict(Fault::Truncated, &server.table("consumerOffset.json"), &Files::new());
    let mut client = server.resume();
    assert_eq!((queue_count(&mut client, "Recreated"), READERS.offset(&mut client)), (Some(5), Some(5)));
}
