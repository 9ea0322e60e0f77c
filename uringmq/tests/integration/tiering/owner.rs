//! A prefix belongs to one group. Other stores neither serve nor change it, and real successors need no operator.
//!
//! A *prefix* is a group's folder in the tier. Its manifest names the *owner*, whose master writes a heartbeat to the
//! object `alive`. A store's file `tierMember` records on which directory, device and host it was. By that, a master
//! tells whether it is *production*, the store that last wrote, or a *clone*, a copy of it. `tier takeover` is how an
//! operator makes a store the owner.
mod drills;
mod leaving;
mod upgrade;
mod volumes;

use super::*;
use crate::common::copy_dir;
use crate::common::group::{ALL_ACK, Group};
use std::fs;
use uringmq_kit::eventually;
use uringmq_proto::codes::request;

/// A heartbeat every 3 s, so that a stalled process does not count as stopped.
const SLOW_ROUNDS: &[u8] = b"tieredStoreGroupCommitTimeout=18000";
const FAST_ROUNDS: &[u8] = b"tieredStoreGroupCommitTimeout=200";

fn url_of(server: &Process) -> String {
    format!("\ntieredStoreUrl=file://{}\n", server.dir.join("tier").display())
}

/// A server with ten messages of `T` that only its tier has.
fn with_history(name: &str, settings: &str) -> (Server, Vec<Message>) {
    let (server, mut client) = start(name, settings);
    let sent = send(&mut client, "T", 0..10);
    expire_log(&server);
    await_snapshot(&mut client);
    (server, sent)
}

/// Stops `original`, and returns a stopped server with a copy of its store and with its tier.
fn clone_of(original: &mut Server, name: &str) -> Server {
    assert!(original.stop().success());
    let clone = stopped(name, &url_of(original));
    copy_dir(&original.store(), &clone.store());
    clone
}

/// Leaves a store without proof of whether it is the original, like a volume that is attached to another host.
fn forget_site(server: &Process) {
    fs::remove_file(server.store().join("tierMember")).unwrap();
}

/// Sets [`SLOW_ROUNDS`], and waits for two heartbeats, of which the second is surely at that pace.
fn slow_down(server: &Server) {
    server.client().ok(request::UPDATE_BROKER_CONFIG, &[], SLOW_ROUNDS);
    let beat = || fs::read(server.dir.join("tier/DefaultCluster/broker-a/alive")).ok();
    for _ in 0..2 {
        let before = beat();
        assert!(eventually(|| beat() != before));
    }
}

fn await_problem(server: &Server, part: &str) -> String {
    until(part, || {
        status(&mut server.client())["problem"].as_str().filter(|text| text.contains(part)).map(str::to_owned)
    })
}

#[track_caller]
fn assert_wrote_nothing(client: &mut Client) {
    let traffic = &status(client)["traffic"];
    assert!(traffic["puts"] == 0 && traffic["deletes"] == 0, "{traffic}");
}

#[track_caller]
fn assert_history_is_refused(server: &Server) {
    let response = server.client().call(request::PULL_MESSAGE, &pull_header("T"), b"");
    assert!(response.remark.as_deref().is_some_and(|text| text.contains("neither reads")), "{:?}", response.remark);
}

/// Asserts that the broker uploads, and serves `sent`.
#[track_caller]
fn assert_owns(client: &mut Client, sent: &[Message]) {
    client.ok(request::UPDATE_BROKER_CONFIG, &[], FAST_ROUNDS);
    await_snapshot(client);
    assert_replays(client, sent);
}

/// Runs `uringmq admin tier WORDS` for the server, once the command can find it.
fn tier_command(server: &Server, words: &str) -> Ran {
    assert!(eventually(|| admin(server, "tier status").said().contains("DefaultCluster/broker-a")));
    admin(server, &format!("tier {words} -b broker-a"))
}

/// A stopped server without a tier, whose five messages of `T` have expired.
fn used_store(name: &str) -> Server {
    let (mut server, mut client) = start(name, "tieredStoreUrl=");
    send(&mut client, "T", 100..105);
    expire_log(&server);
    assert!(server.stop().success());
    server
}

#[test]
fn a_second_cluster_neither_serves_nor_rewinds_the_prefix_until_it_takes_it_over() {
    let (mut first, sent) = with_history("owner-first", "");
    let mut second = used_store("owner-second");
    second.settings += &url_of(&first);
    second.start_stopped();
    assert_eq!(second.client().bounds("T", 0), (5, 5));
    assert!(second.client().query("T", "id3", &[]).1.is_empty());
    let problem = await_problem(&second, "another broker group");
    assert!(!problem.contains("rewind") && !problem.contains("takeover"), "{problem}");
    assert!(!tier_command(&second, "rewind").is_success() && !admin(&second, "doctor").is_success());
    assert!(!tier_command(&second, "verify").is_success());
    assert_owns(&mut first.client(), &sent);
    first.kill();
    let plan = tier_command(&second, "takeover --json").said();
    assert!(plan.replace(' ', "").contains(r#""T":10"#), "{plan}");
    assert_wrote_nothing(&mut second.client());
    let packs = objects(&first, "pack");
    tier_command(&second, "takeover --yes").succeeds();
    await_snapshot(&mut second.client());
    assert_eq!(second.client().bounds("T", 0), (5, 5));
    assert!(packs.iter().all(|pack| pack.exists()), "the grace period applies");
}

#[test]
fn a_clone_that_starts_while_production_is_down_changes_nothing() {
    let (mut production, sent) = with_history("owner-cloned", "");
    let mut clone = clone_of(&mut production, "owner-clone");
    clone.start_stopped();
    assert_history_is_refused(&clone);
    clone.client().delete_topic("T");
    await_problem(&clone, "is a copy");
    assert!(!tier_command(&clone, "rewind").is_success());
    production.start_stopped();
    assert_owns(&mut production.client(), &sent);
    assert!(!production.log().contains("checking that the tier's last master"), "a restart in place does not wait");
    let ran = tier_command(&clone, "takeover --yes");
    assert!(!ran.is_success() && ran.said().contains("is running"), "{ran:?}");
    assert_wrote_nothing(&mut clone.client());
}

#[test]
fn a_copied_volume_yields_to_an_idle_owner_for_good_and_a_moved_one_goes_on() {
    let (mut production, sent) = with_history("owner-volume", "");
    let mut clone = clone_of(&mut production, "owner-volume-clone");
    forget_site(&clone);
    forget_site(&production);
    // Nothing listens at the address that production announces, so only the bucket shows that it runs.
    production.settings += "\nbrokerIP1=127.0.0.2";
    production.start_stopped();
    assert_owns(&mut production.client(), &sent);
    slow_down(&production);
    clone.start_stopped();
    await_problem(&clone, "another master was running");
    assert_wrote_nothing(&mut clone.client());
    production.kill();
    clone.kill_and_start();
    assert_history_is_refused(&clone);
}

#[test]
fn a_copy_takes_over_on_request_and_the_replaced_store_cannot_rewind() {
    let (mut old, sent) = with_history("owner-replaced", "");
    let mut copy = clone_of(&mut old, "owner-replacing");
    old.start_stopped();
    send(&mut old.client(), "T", 10..13);
    await_upload(&mut old.client());
    copy.start_stopped();
    let output = tier_command(&copy, "takeover --yes --force --json").succeeds();
    assert!(output.replace(' ', "").contains(r#""T":3"#), "{output}");
    assert_owns(&mut copy.client(), &sent);
    await_problem(&old, "has replaced this store");
    copy.kill();
    assert!(!tier_command(&old, "rewind").is_success());
    assert_history_is_refused(&old);
}

fn group_with_tier(name: &str, count: usize) -> (Group, Server) {
    let beside = stopped(name, "");
    let settings = format!("{ALL_ACK}\ntieredStoreGroupCommitTimeout=200{}", url_of(&beside));
    (Group::start(&format!("tiering-{name}-group"), count, &settings), beside)
}

#[test]
fn a_replica_that_was_seeded_with_a_copy_uploads_after_its_election() {
    let (mut group, _tier) = group_with_tier("owner-elected", 1);
    let sent = send(&mut group.client_of_master(), "T", 0..10);
    await_upload(&mut group.client_of_master());
    assert!(group.brokers[0].stop().success());
    let seeded = group.add_stopped().store();
    copy_dir(&group.brokers[0].store(), &seeded);
    let record = || fs::read(seeded.join("tierMember")).unwrap();
    let copied = record();
    group.brokers.iter_mut().for_each(|broker| broker.start());
    group.in_sync(&[1, 2]);
    assert!(eventually(|| record() != copied));
    group.brokers[0].kill();
    assert!(eventually(|| group.try_master().is_some_and(|(index, _)| index == 1)));
    assert_owns(&mut group.client_of_master(), &sent);
}
