//! Tests a killed store with its tier in tier format 2: an owner, deleted and undeleted topics, a shortened retention, a
//! pack that a purge has replaced, and a stored state.
//!
//! `write` produces the fixture, and `verify` must also pass on the archives of old releases: see [`super`].
use super::{NOTES, check_store, export, fixture_binary, fixtures, note_time, rewind_clock};
use crate::common::files::{tar, unpack};
use crate::common::state::bodies;
use crate::common::tiering::{SETTINGS, admin, await_snapshot, expire_log, objects, send, status, succeeds};
use crate::common::tool::Run;
use crate::common::{Server, tool};
use uringmq_kit::{eventually, wait_for};

const NAME: &str = "store-tiered";
const KEPT: [&str; 3] = ["Deleted", "Undeleted", "Shortened"];

fn stopped(name: &str) -> Server {
    // A store remembers its tier's URL, so that must be the same in every directory.
    let settings = "storePathRootDir=store\ntieredStoreUrl=file:///proc/self/cwd/tier\nmappedFileSizeConsumeQueue=400\n\
                    mappedFileSizeTimerLog=4096\nmaxHashSlotNum=100\nmaxIndexNum=400";
    Server::stopped(name, &format!("{SETTINGS}{settings}"))
}

fn write(server: &mut Server) {
    let mut client = server.resume();
    client.create_topic_with("Filler", "1", "+reserve.time=0");
    client.create_group("g");
    // One round, and so one pack, has all topics.
    client.update_config("tieredStoreGroupCommitTimeout=3600000");
    for topic in KEPT.into_iter().chain(["Purged"]) {
        send(&mut client, topic, 0..3);
        client.commit("g", topic, 0, 2);
    }
    client.update_config("tieredStoreGroupCommitTimeout=200");
    expire_log(server);
    for topic in ["Deleted", "Undeleted", "Purged"] {
        client.delete_topic(topic);
    }
    client.create_topic_with("Shortened", "1", "+reserve.time=1");
    succeeds(server, "tier purge -t Purged --yes");
    succeeds(server, "tier undelete -t Undeleted");
    await_snapshot(&mut client);
    // The master replaces a lost commit with a stored state.
    std::fs::remove_file(&objects(server, "commit")[0]).unwrap();
    wait_for("a stored state", || admin(server, "tier verify").is_success() && !objects(server, "state").is_empty());
    note_time(server);
    server.kill();
}

fn verify(server: &mut Server) {
    assert!(eventually(|| status(&mut server.client())["isWriter"] == true));
    let mut client = server.client();
    await_snapshot(&mut client);
    let removals = status(&mut client)["removals"].take();
    assert_eq!(Vec::from_iter(removals.as_array().unwrap().iter().map(|of| &of["topic"])), ["Deleted", "Shortened"]);
    succeeds(server, "tier undelete -t Deleted");
    for topic in KEPT {
        assert_eq!(bodies(&mut client, topic), ["0", "1", "2"], "{topic}");
        assert_eq!(client.stored_offset("g", topic, 0), Some(2), "{topic}");
    }
    succeeds(server, "tier verify");
    check_store(server);
}

/// Verifies a copy of the store, and a restore from a copy of the tier.
fn verify_copies(name: &str, copy: impl Fn(&Server)) {
    for is_restore in [false, true] {
        let mut server = stopped(&format!("{name}-{is_restore}"));
        copy(&server);
        let _clock = rewind_clock(&mut server);
        if is_restore {
            std::fs::remove_dir_all(server.store()).unwrap();
            std::fs::write(server.conf_path(), &server.settings).unwrap();
            tool::command("store restore -c broker.conf store --force").current_dir(&server.dir).run().succeeds();
            server.start_stopped();
        } else {
            server.start_stopped();
            succeeds(&server, "tier takeover -b broker-a --yes --force");
        }
        verify(&mut server);
    }
}

#[test]
fn a_released_store_and_its_tier_can_undo_their_removals() {
    for archive in fixtures(7, &format!("{NAME}.tar.gz")) {
        verify_copies("release-tiered", |server| unpack(&archive, &server.dir));
    }
}

#[test]
fn a_newly_written_store_passes_the_same_checks() {
    let mut written = stopped("release-new-tiered");
    written.binary = fixture_binary();
    write(&mut written);
    let entries = ["store", "tier", NOTES];
    export(NAME, &written.dir, &entries);
    let archive = written.dir.join("copy.tar.gz");
    tar(&written.dir, "-cSzf", &archive, &entries);
    verify_copies("release-new-tiered", |server| unpack(&archive, &server.dir));
}
