//! A compaction topic comes back from its compacted files and from the records that the commit log still had.
use super::*;
use crate::common::compaction::{NEWEST, create, put_some, read};
use uringmq_kit::with_fields;
use uringmq_proto::codes::{request, response};

const BEFORE_DELETION: [&str; 3] = ["3 c=4", "4 a=5", "5 b=6"];

fn put(client: &mut Client, queue: i32, key: &str, body: &[u8]) -> i64 {
    client.sent("State", queue, &props(&[("KEYS", key)]), body).queue_offset
}

#[track_caller]
fn await_values(client: &mut Client, values: &[&str]) {
    wait_for("the files", || client.call(request::PULL_MESSAGE, &pull_header("State"), b"").code == response::SUCCESS);
    let last = with_fields(pull_header("State"), &[("queueOffset", "5")]);
    wait_for("the last file", || client.call(request::PULL_MESSAGE, &last, b"").code == response::SUCCESS);
    assert!(eventually(|| read(client, 0) == values), "{:?}", read(client, 0));
}

/// Leaves three keys in a compacted file, and a newer value for one of them in the commit log.
fn fill_and_delete(client: &mut Client, other: &mut Client) {
    create(client, "2");
    put_some(client);
    expire_log_of(client, other);
    assert!(eventually(|| read(client, 0) == NEWEST));
    await_snapshot(client);
    put(client, 0, "b", b"6");
    put(client, 1, "z", b"0");
    client.subscribe("g", "State");
    client.commit("g", "State", 0, 4);
    client.delete_topic("State");
}

#[test]
fn the_newest_values_come_back_after_a_restore_and_outlast_every_retention() {
    for count in [1, 8] {
        let (mut server, time, mut client) = start_with_time(&format!("undelete-compacted-{count}"), &shards(count));
        fill_and_delete(&mut client, &mut server.client());
        if count == 1 {
            send(&mut client, "Other", 0..1);
            client.delete_topic("Other");
            expire_log(&server);
            pass_hours(&time, &mut client, 23);
            succeeds(&server, "tier purge -t Other --yes");
            lose_and_restore(&mut server);
            client = server.client();
        }
        succeeds(&server, "tier undelete -t State");
        assert_eq!(read(&mut client, 1), ["0 z=0"]);
        assert_eq!(client.stored_offset("g", "State", 0), Some(4));
        await_values(&mut client, &BEFORE_DELETION);
        client = server.kill_and_start();
        assert_eq!(put(&mut client, 0, "d", b"7"), 6);
        (0..3).for_each(|_| pass_hours(&time, &mut client, 100));
        lose_and_restore(&mut server);
        await_values(&mut server.client(), &["3 c=4", "4 a=5", "5 b=6", "6 d=7"]);
        succeeds(&server, "tier verify");
    }
}

#[test]
fn an_undeleted_topic_is_compacted_without_a_round_of_retention() {
    let (server, mut client) = start("undelete-compacted-at-once", "");
    fill_and_delete(&mut client, &mut server.client());
    client.update_config("cleanResourceInterval=3600000");
    succeeds(&server, "tier undelete -t State");
    await_values(&mut client, &BEFORE_DELETION);
}

#[test]
fn a_second_deletion_keeps_the_values_when_the_deletion_of_a_successor_becomes_final() {
    let (server, time, mut client) = start_with_time("undelete-compacted-twice", "");
    fill_and_delete(&mut client, &mut server.client());
    let deletion = await_removals(&mut client, 1)[0]["deletion"].clone();
    create(&mut client, "1");
    (0..9).for_each(|_| _ = put(&mut client, 0, "successor", b"x"));
    client.delete_topic("State");
    succeeds(&server, &format!("tier undelete -t State --deletion {deletion}"));
    assert_eq!(put(&mut client, 0, "a", b"7"), 6);
    pass_hours(&time, &mut client, 20);
    client.delete_topic("State");
    await_removals(&mut client, 2);
    pass_hours(&time, &mut client, 5);
    await_removals(&mut client, 1);
    server.await_log("rewrote packs");
    succeeds(&server, "tier undelete -t State");
    await_values(&mut client, &["3 c=4", "5 b=6", "6 a=7"]);
}

#[test]
fn the_last_messages_come_back_although_a_successor_has_another_cleanup_policy() {
    for is_compacted in [true, false] {
        let (server, mut client) =
            start(&format!("undelete-unlike-{is_compacted}"), "tieredStoreGroupCommitTimeout=30000");
        for (compacts, body) in [(is_compacted, b"1"), (!is_compacted, b"2")] {
            if compacts {
                create(&mut client, "1");
            } else {
                client.create_topic("State", 1);
            }
            put(&mut client, 0, "a", body);
            client.delete_topic("State");
        }
        let first = await_removals(&mut client, 2).iter().filter_map(|it| it["deletion"].as_u64()).min().unwrap();
        succeeds(&server, &format!("tier undelete -t State --deletion {first}"));
        assert_eq!(read(&mut client, 0), ["0 a=1"], "{is_compacted}");
    }
}

#[test]
fn a_slave_fetches_the_values_from_the_tier_when_its_master_is_gone() {
    let mut pair = pair("undelete-compacted");
    pair.master.start();
    pair.slave.start();
    let mut master = pair.master.client();
    fill_and_delete(&mut master, &mut pair.master.client());
    master.ok(request::UNDELETE_TOPIC, &[("topic", "State")], b"");
    await_values(&mut pair.slave.client(), &BEFORE_DELETION);
    assert!(pair.master.stop().success());
    pair.slave.kill();
    std::fs::remove_dir_all(pair.slave.store().join("compacted")).unwrap();
    let mut promoted = pair.slave.promote();
    await_values(&mut promoted, &BEFORE_DELETION);
    assert_eq!(put(&mut promoted, 0, "d", b"7"), 6);
}

#[test]
fn a_missing_file_fails_the_undelete_and_a_purge_erases_the_files() {
    let (server, mut client) = start("purge-compacted", "");
    fill_and_delete(&mut client, &mut server.client());
    await_removals(&mut client, 1);
    let files = Vec::from_iter(objects(&server, "compacted").into_iter().map(|path| (std::fs::read(&path), path)));
    for (_, path) in &files {
        std::fs::remove_file(path).unwrap();
    }
    fails(&server, "tier undelete -t State", "compacted/");
    for (bytes, path) in files {
        std::fs::write(path, bytes.unwrap()).unwrap();
    }
    // A record has its topic's name after its length. The audit trail names the topic too.
    assert!(is_stored(&server, b"\x05State"));
    succeeds(&server, "tier purge -t State --yes");
    assert!(objects(&server, "compacted").is_empty());
    assert!(!is_stored(&server, b"\x05State"));
}
