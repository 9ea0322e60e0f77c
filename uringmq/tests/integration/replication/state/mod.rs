//! Tests replication through the state log between a master and a slave without a controller.
mod clock;
mod cost;

use super::promotion::promote;
use crate::common::disk::{DISK_BYTES, Disk};
use crate::common::security::{ACL, as_acl_super_user};
use crate::common::state::{LOG_ONLY, assert_not_replicated, assert_success, count_in_log, queue_count, shards};
use crate::common::workloads::deliveries::{self, Deliveries};
use crate::common::workloads::holders::Holders;
use crate::common::workloads::tables::{self, READERS, Stage};
use crate::common::{Pair, WAITING, start_slave, test_dir};
use crate::failover::state::unconfirmed::{is_revoked, revoke};
use std::io::Write;
use uringmq_kit::{Client, Pop, Pull, until, wait_for};
use uringmq_proto::codes::request::{CLEAN_UNUSED_TOPIC, GET_ALL_TOPIC_CONFIG};
use uringmq_proto::codes::response::{SERVICE_NOT_AVAILABLE, SUCCESS};
use uringmq_proto::names::STATE_LOG_TOPIC;

/// A SYNC_MASTER and its slave at [`Stage::Established`], with access control, and a client of the master.
fn established(name: &str, both: &str, of_master: &str) -> (Pair, Client) {
    let mut pair = Pair::start_master(name, &format!("{ACL}{LOG_ONLY}\n{both}"), &format!("{WAITING}\n{of_master}"));
    start_slave(&mut pair);
    let mut client = pair.master.client();
    tables::establish(&mut client);
    (pair, client)
}

#[test]
fn a_slave_that_is_promoted_by_hand_has_all_state() {
    let _root = as_acl_super_user();
    let (mut pair, mut client) = established("state-promoted", &(shards(16) + deliveries::SETTINGS), &shards(8));
    let mut deliveries = Deliveries::new(&mut client);
    deliveries.run(&mut client);
    let holders = Holders::take(&mut client, "Held");
    tables::change(&mut client, assert_success);
    let mut client = promote(&mut pair);
    tables::assert_at_master(&pair.slave, Stage::Changed);
    holders.assert_kept(&mut client);
    deliveries.assert_each_once(&mut client);
    [&pair.master, &pair.slave].into_iter().for_each(tables::assert_no_password_in_log);
}

#[test]
fn a_slave_fetches_the_users_that_it_has_missed() {
    let _root = as_acl_super_user();
    let (mut pair, mut client) = established("state-missed-users", "", "");
    assert!(pair.slave.stop().success());
    pair.namesrv.kill();
    pair.slave.set("brokerId=1", &format!("brokerId=1\nhaMasterAddress=127.0.0.1:{}", pair.master.addr.port() + 1));
    pair.slave.start();
    assert_success("a user", tables::delete_user(&mut client, "deleted"));
    assert_success("a topic", tables::delete_topic(&mut client, "Deleted"));
    pair.namesrv.start();
    wait_for("the deletions at the slave", || is_revoked(&pair.slave));
}

#[test]
fn clients_cannot_use_or_remove_the_state_topic() {
    let _root = as_acl_super_user();
    let (mut pair, mut client) = established("state-topic", "validateSystemTopicWhenUpdateTopic=false", "");
    for broker in [&pair.master, &pair.slave] {
        let client = &mut broker.client();
        let codes = [
            client.send(STATE_LOG_TOPIC, 0, "", b"x").code,
            client.send_batch(STATE_LOG_TOPIC, 0, &[(b"x", "")]).code,
            client.try_create_topic(STATE_LOG_TOPIC, 1).code,
            client.pull(&Pull::at(STATE_LOG_TOPIC, 0, 0).now()).code,
            client.pop(&Pop::of(STATE_LOG_TOPIC, "readers")).code,
            tables::delete_topic(client, STATE_LOG_TOPIC).code,
        ];
        assert!(!codes.contains(&0), "send, batch, create, pull, pop, delete: {codes:?}");
        assert!(!client.text(GET_ALL_TOPIC_CONFIG, &[]).contains(STATE_LOG_TOPIC));
        assert!(count_in_log(broker, STATE_LOG_TOPIC) > 0);
    }
    tables::await_at_slave(&pair.slave, Stage::Established);
    for broker in [&pair.master, &pair.slave] {
        broker.client().ok(CLEAN_UNUSED_TOPIC, &[], b"");
    }
    tables::change(&mut client, assert_success);
    tables::await_at_slave(&pair.slave, Stage::Changed);
    promote(&mut pair);
    tables::assert_at_master(&pair.slave, Stage::Changed);
}

#[test]
fn a_lone_master_keeps_its_tables_over_a_kill_and_logs_no_password() {
    let _root = as_acl_super_user();
    let mut pair = Pair::start_master("state-killed", &format!("{ACL}{LOG_ONLY}"), "");
    tables::establish(&mut pair.master.client());
    tables::change(&mut pair.master.client(), assert_success);
    pair.master.kill_and_start();
    tables::assert_at_master(&pair.master, Stage::Changed);
    tables::assert_no_password_in_log(&pair.master);
}

#[test]
fn changes_wait_for_replicas_once_a_slave_has_followed_the_state_log() {
    let mut pair = Pair::start_master("state-followed", "", &format!("{WAITING}\nslaveTimeout=100"));
    assert_success("before the first slave", pair.master.client().try_create_topic("Early", 1));
    start_slave(&mut pair);
    pair.slave.kill();
    pair.master.kill_and_start();
    assert_not_replicated("after it", pair.master.client().try_create_topic("Late", 1));
}

#[test]
fn a_broker_with_replicate_state_off_writes_no_state_record() {
    let _root = as_acl_super_user();
    let mut pair = Pair::start_master("state-alone", &format!("{ACL}{}", deliveries::SETTINGS), "replicateState=false");
    let mut client = pair.master.client();
    tables::establish(&mut client);
    tables::assert_at_master(&pair.master, Stage::Established);
    tables::change(&mut client, assert_success);
    Holders::take(&mut client, "Held").assert_kept(&mut client);
    let mut deliveries = Deliveries::new(&mut client);
    deliveries.run(&mut client);
    pair.master.restart();
    tables::assert_at_master(&pair.master, Stage::Changed);
    deliveries.assert_each_once(&mut pair.master.client());
    assert_eq!(count_in_log(&pair.master, STATE_LOG_TOPIC), 0);
}

/// Asserts that a user and a topic can be deleted on a master with a full disk, and that the deletions reach the slave.
/// `free` frees the disk space.
fn revoke_on_a_full_disk(pair: &Pair, free: impl FnOnce()) {
    let mut client = pair.master.client();
    client.update_config("slaveTimeout=1000");
    // A state record may still fit although messages are rejected. If the deletions report success, they must reach the
    // slave before space is freed.
    let mut is_replicated = true;
    revoke(&pair.master, |what, response| {
        if response.code != SUCCESS {
            is_replicated = false;
            assert_not_replicated(what, response);
        }
    });
    let await_slave = || wait_for("the deletions at the slave", || is_revoked(&pair.slave));
    if is_replicated {
        await_slave();
    }
    free();
    await_slave();
    wait_for("a replicated change", || client.try_create_topic("Created", 1).code == SUCCESS);
    until("the topic at the slave", || queue_count(&mut pair.slave.client(), "Created"));
}

#[test]
fn above_the_disk_limit_operators_and_consumers_go_on() {
    let _root = as_acl_super_user();
    let (pair, mut client) =
        established("state-disk-limit", "", "cleanResourceInterval=100\ncleanFileForciblyEnable=false");
    assert!(READERS.lock(&mut client, "first"));
    client.update_config("diskFullFreeBytes=1000000000000000000");
    wait_for("a refusal", || client.send("Resized", 0, "", b"x").code == SERVICE_NOT_AVAILABLE);
    revoke_on_a_full_disk(&pair, || _ = client.update_config("diskFullFreeBytes=0"));
}

#[test]
fn without_a_free_block_operators_and_consumers_go_on() {
    let Some(disk) = Disk::mount(&test_dir("state-no-space-disk")) else { return };
    let _root = as_acl_super_user();
    let of_master = format!("storePathRootDir={}\ncleanResourceInterval=600000", disk.0.join("store").display());
    let (pair, mut client) = established("state-no-space", "", &of_master);
    assert!(READERS.lock(&mut client, "first"));
    let mut ballast = std::fs::File::create(disk.0.join("ballast")).expect("the ballast");
    for bytes in [1 << 18, 1 << 14, 1 << 10, 1] {
        let filler = vec![7; bytes];
        // The broker may have freed any amount since the last pass, so only the disk's size bounds the writes.
        assert!((0..=DISK_BYTES / bytes as u64).any(|_| ballast.write_all(&filler).is_err()));
        ballast.sync_all().expect("a sync");
        assert!((0..1000).any(|_| client.send("Recreated", 0, "", &filler).code == SERVICE_NOT_AVAILABLE));
    }
    revoke_on_a_full_disk(&pair, || ballast.set_len(0).and_then(|()| ballast.sync_all()).expect("free space"));
}
