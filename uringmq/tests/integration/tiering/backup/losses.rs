//! Missing and damaged objects, and copies of a live bucket.
//!
//! The tier has one folder for each kind of object. A `pack` has the messages of one upload, `keys` their index, and a
//! `summary` lists the contents of many packs. A `commit` is one change of the manifest, and a `state` the whole
//! manifest at one commit. A `snapshot` has the broker's tables, and `compacted` its compacted files.
use crate::common::files::flip;
use crate::common::findings::{await_finding, finding};
use crate::common::state::bodies;
use crate::common::tool::admin_command;
use crate::common::{Node, copy_dir};
use crate::tiering::pair::pair;
use crate::tiering::s3::start_behind_proxy;
use crate::tiering::*;
use std::collections::BTreeSet;
use std::fs;
use uringmq_kit::{eventually, now_ms};

const FOLDERS: [&str; 7] = ["commit", "compacted", "keys", "pack", "snapshot", "state", "summary"];

pub(crate) fn delete(path: &Path) {
    fs::remove_file(path).unwrap();
}

pub(crate) fn damage(path: &Path) {
    flip(path, path.metadata().unwrap().len() / 2, 1);
}

/// The folder's objects, without those that are being written.
pub(crate) fn stored(server: &Process, folder: &str) -> Vec<PathBuf> {
    objects(server, folder).into_iter().filter(|path| !path.to_string_lossy().contains('#')).collect()
}

pub(crate) fn verify(server: &Server) -> Ran {
    wait_for("the broker is registered", || admin(server, "tier status").is_success());
    admin(server, "tier verify")
}

/// A running master whose tier has every kind of object.
struct SmallTier {
    server: Server,
    sent: Vec<Message>,
    clock: Clock,
}

impl SmallTier {
    fn start(name: &str) -> Self {
        let (server, clock, mut client) = start_with_clock(name, "");
        client.create_topic_with("Filler", "1", "+reserve.time=0");
        client.create_topic_with("C", "1", "+cleanup.policy=COMPACTION");
        send(&mut client, "C", 0..10);
        let mut sent = send(&mut client, "T", 0..10);
        expire_log(&server);
        clock.elapse(5 * 3600).unwrap();
        assert!(eventually(|| !stored(&server, "summary").is_empty()));
        // The repair stores a state, which otherwise takes 256 commits.
        delete(&stored(&server, "commit")[0]);
        assert!(eventually(|| !stored(&server, "state").is_empty()));
        sent.extend(send(&mut client, "T", 10..20));
        client.create_group("g");
        client.commit("g", "T", 0, 12);
        client.sent("Later", 0, &props(&[("DELAY", "2")]), b"delayed");
        await_snapshot(&mut client);
        SmallTier { server, sent, clock }
    }

    fn assert_whole(&self) {
        let mut client = self.server.client();
        assert_replays(&mut client, &self.sent);
        assert_eq!(client.query("T", "id1", &[]).1.len(), 1);
        assert_eq!(client.stored_offset("g", "T", 0), Some(12));
        assert_eq!(client.pull_all("C", 0, 0, 10).len(), 10);
        assert_eq!(client.bounds("SCHEDULE_TOPIC_XXXX", 1), (0, 1));
    }
}

#[test]
fn for_each_deleted_or_damaged_object_verify_fails_or_the_restore_is_whole() {
    let mut tier = SmallTier::start("each-object");
    assert!(tier.server.stop().success());
    let [bucket, intact] = ["tier", "intact"].map(|name| tier.server.dir.join(name));
    copy_dir(&bucket, &intact);
    for harm in [delete, damage] {
        copy_dir(&intact, &bucket);
        // This broker repairs nothing.
        restore_with(&mut tier.server, "--read-only");
        verify(&tier.server).succeeds();
        let mut unnoticed = Vec::from_iter(stored(&tier.server, "").into_iter().filter(|path| path.is_file()));
        let mut noticed = BTreeSet::new();
        for folder in FOLDERS {
            for path in stored(&tier.server, folder) {
                let bytes = fs::read(&path).unwrap();
                harm(&path);
                let ran = admin(&tier.server, "tier verify --json");
                fs::write(&path, bytes).unwrap();
                if ran.is_success() {
                    unnoticed.push(path);
                } else {
                    let name = format!("{folder}/{}", path.file_name().unwrap().display());
                    assert!(ran.said().contains(&name), "{ran:?}");
                    noticed.insert(folder);
                }
            }
        }
        assert_eq!(noticed, FOLDERS.into());
        tier.server.kill();
        for path in &unnoticed {
            harm(path);
        }
        let report = restore_with(&mut tier.server, "--force");
        assert!(!report.contains("missing"), "{report}");
        tier.assert_whole();
        tier.server.kill();
    }
}

#[test]
fn the_master_replaces_missing_objects_without_a_verification() {
    let mut tier = SmallTier::start("mend-missing");
    let server = &tier.server;
    let repairs = || server.log().matches("lost a part of its manifest").count();
    for folder in ["commit", "state"] {
        let before = repairs();
        delete(stored(server, folder).last().unwrap());
        assert!(eventually(|| repairs() > before), "{folder}");
    }
    for folder in ["snapshot", "compacted"] {
        for path in &stored(server, folder) {
            delete(path);
        }
        assert!(eventually(|| !stored(server, folder).is_empty()), "{folder}");
    }
    await_snapshot(&mut server.client());
    verify(server).succeeds();
    // A start meets the loss before it has claimed the tier.
    assert!(tier.server.stop().success());
    delete(stored(&tier.server, "commit").last().unwrap());
    tier.server.start_stopped();
    await_snapshot(&mut tier.server.client());
    lose_and_restore(&mut tier.server);
    tier.assert_whole();
}

#[test]
fn the_master_replaces_the_damaged_objects_that_a_verification_finds() {
    let mut tier = SmallTier::start("mend-damaged");
    for folder in ["commit", "snapshot", "compacted"] {
        for path in &stored(&tier.server, folder) {
            damage(path);
        }
    }
    let ran = verify(&tier.server);
    assert!(!ran.is_success() && ran.said().contains("commit/"), "{ran:?}");
    assert!(eventually(|| verify(&tier.server).is_success()));
    lose_and_restore(&mut tier.server);
    tier.assert_whole();
}

#[test]
fn doctor_fails_until_a_lost_pack_is_put_back_even_after_a_restart() {
    let (mut server, mut client) = start("known-loss", "");
    send(&mut client, "T", 0..5);
    expire_log(&server);
    let pack = stored(&server, "pack").remove(0);
    let name = pack.file_name().unwrap().to_str().unwrap();
    let bytes = fs::read(&pack).unwrap();
    delete(&pack);
    await_finding(server.broker, "tierObjects", name);
    assert!(server.stop().success());
    // No listing finds this damage.
    fs::write(&pack, vec![0; bytes.len()]).unwrap();
    server.start_stopped();
    await_finding(server.broker, "tierObjects", name);
    let doctor = until("doctor names it", || Some(admin(&server, "doctor")).filter(|ran| ran.said().contains(name)));
    assert!(!doctor.is_success());
    server.kill();
    let report = restore_with(&mut server, "--force");
    assert!(report.contains(name) && !report.contains("earlier state"), "{report}");
    await_finding(server.broker, "tierObjects", name);
    fs::write(&pack, bytes).unwrap();
    assert!(eventually(|| finding(server.broker, "tierObjects").is_empty()));
}

#[test]
fn a_copy_of_a_live_bucket_restores_to_its_newest_whole_state_and_says_so() {
    let mut tier = SmallTier::start("live-copy");
    let [bucket, late] = ["tier", "late"].map(|name| tier.server.dir.join(name));
    let early = Vec::from_iter(FOLDERS.iter().flat_map(|folder| stored(&tier.server, folder)));
    tier.server.client().sent("T", 1, "", b"late");
    await_snapshot(&mut tier.server.client());
    assert!(tier.server.stop().success());
    copy_dir(&bucket, &late);
    for (copied_first, says) in
        [("commit", "no commit names it"), ("pack", "earlier state"), ("snapshot", "earlier snapshot")]
    {
        copy_dir(&late, &bucket);
        stored(&tier.server, copied_first).iter().filter(|path| !early.contains(path)).for_each(|path| delete(path));
        let report = restore_with(&mut tier.server, "--force --yes");
        assert!(report.contains(says), "{copied_first}: {report}");
        tier.assert_whole();
        assert_eq!(tier.server.client().bounds("T", 1).1, i64::from(copied_first == "snapshot"));
        assert!(verify(&tier.server).is_success(), "{copied_first}");
        tier.server.kill();
    }
    copy_dir(&late, &bucket);
    delete(stored(&tier.server, "commit").iter().find(|path| !early.contains(path)).unwrap());
    let report = restore_with(&mut tier.server, "--force --yes");
    assert!(report.contains("is missing from the tier, so commits"), "{report}");
    tier.assert_whole();
    verify(&tier.server).succeeds();
    tier.clock.elapse(7 * 3600).unwrap();
    assert!(eventually(|| bodies(&mut tier.server.client(), "Later") == ["delayed"]));
}

#[test]
fn a_restore_before_a_missing_commit_needs_consent_and_is_undone_once_the_commit_is_back() {
    let (mut server, mut client) = start("lost-commit", "");
    await_snapshot(&mut client);
    let commit = stored(&server, "commit").pop().unwrap();
    let sent = send(&mut client, "T", 0..5);
    await_upload(&mut client);
    client.create_group("g");
    client.commit("g", "T", 0, 3);
    assert!(server.stop().success());
    let stopped_ms = now_ms();
    let bytes = fs::read(&commit).unwrap();
    delete(&commit);
    fs::remove_dir_all(server.store()).unwrap();
    try_restore(&server, &["--force"]).fails_with("--yes");
    assert!(restore_with(&mut server, "--force --yes").contains("are left out"));
    await_snapshot(&mut server.client());
    server.kill();
    fs::write(&commit, bytes).unwrap();
    restore_with(&mut server, &format!("--force --yes --at {stopped_ms}"));
    assert_replays(&mut server.client(), &sent);
    assert_eq!(server.client().stored_offset("g", "T", 0), Some(3));
}

#[test]
fn a_restore_without_the_last_commits_is_undone_once_they_are_back() {
    let (mut server, clock, mut client) = start_with_clock("lost-tail", "");
    await_snapshot(&mut client);
    let early = stored(&server, "commit").len();
    let sent = send(&mut client, "T", 0..5);
    await_snapshot(&mut client);
    assert!(server.stop().success());
    let stopped_ms = now_ms();
    let last = Vec::from_iter(stored(&server, "commit").drain(early..).map(|path| (fs::read(&path).unwrap(), path)));
    for (_, path) in &last {
        delete(path);
    }
    restore_with(&mut server, "--force");
    assert_eq!(server.client().bounds("T", 0).1, 0);
    for (bytes, path) in &last {
        fs::write(path, bytes).unwrap();
    }
    await_snapshot(&mut server.client());
    verify(&server).succeeds();
    let dropped = stored(&server, "pack").pop().unwrap();
    server.kill();
    restore_with(&mut server, &format!("--force --yes --at {stopped_ms}"));
    let mut hours = 0;
    wait_for("deletion has passed the free numbers", || {
        hours += 25;
        clock.elapse(hours * 3600).unwrap();
        await_snapshot(&mut server.client());
        !dropped.exists()
    });
    verify(&server).succeeds();
    assert_replays(&mut server.client(), &sent);
}

#[test]
fn a_restore_warns_of_an_unfinished_late_upload() {
    let (mut server, mut client) = start("late-unfinished", "");
    client.create_topic_with("T", "1", "+reserve.time=0");
    send(&mut client, "T", 0..5);
    await_snapshot(&mut client);
    client.create_topic_with("T", "1", "+reserve.time=72");
    assert!(server.stop().success());
    // Each pass is a crash one commit earlier.
    for commit in stored(&server, "commit").iter().rev() {
        let report = restore_with(&mut server, "--read-only");
        let is_whole = server.client().bounds("T", 0) == (0, 5);
        assert_eq!(report.contains("late upload was not finished"), !is_whole, "{report}");
        if !is_whole {
            return;
        }
        server.kill();
        delete(commit);
    }
    panic!("every state has the messages");
}

#[test]
fn a_restore_names_a_missing_pack_and_keeps_all_later_ones() {
    for (name, properties) in [("hole-history", String::new()), ("hole-waiting", props(&[("DELAY", "2")]))] {
        let (mut server, mut client) = start(name, "");
        await_snapshot(&mut client);
        client.sent("Lost", 0, &properties, b"lost");
        await_upload(&mut client);
        let pack = stored(&server, "pack").pop().unwrap();
        let sent = send(&mut client, "T", 0..5);
        assert!(server.stop().success());
        delete(&pack);
        let report = restore_with(&mut server, "--force --yes");
        assert!(report.contains(pack.file_name().unwrap().to_str().unwrap()), "{report}");
        assert_replays(&mut server.client(), &sent);
    }
}

#[test]
fn verify_fails_while_a_whole_group_is_unreachable() {
    let mut pair = pair("unreachable");
    pair.slave.set("brokerName=broker-a", "brokerName=broker-b");
    pair.slave.set("brokerRole=SLAVE\nbrokerId=1", "brokerRole=ASYNC_MASTER");
    [&mut pair.master, &mut pair.slave].into_iter().for_each(Node::start);
    let verify = |more: &[&str]| admin_command(pair.namesrv.addr, "tier verify").args(more).run();
    assert!(eventually(|| ["broker-a", "broker-b"].iter().all(|name| verify(&["-b", name]).is_success())));
    // The group is first registered but silent, and then gone.
    for signal in ["STOP", "KILL"] {
        pair.slave.signal(signal);
        verify(&[]).fails_with("broker-b");
    }
    verify(&["-b", "broker-a"]).succeeds();
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn refused_commits_make_no_copies_of_a_round() {
    let (mut server, _minio, proxy) = start_behind_proxy("s3-refused-commits", "");
    let mut client = server.client();
    await_snapshot(&mut client);
    let puts = |folder| proxy.requests().iter().filter(|line| line.starts_with("PUT") && line.contains(folder)).count();
    let [packs, commits] = ["/pack/", "/commit/"].map(puts);
    proxy.refuse(|line| line.starts_with("PUT") && line.contains("/commit/"));
    let sent = send(&mut client, "T", 0..1);
    assert!(eventually(|| puts("/commit/") > commits + 4));
    assert!(!admin(&server, "doctor").is_success());
    proxy.refuse(|_| false);
    await_upload(&mut client);
    assert_eq!(puts("/pack/"), packs + 1);
    lose_and_restore(&mut server);
    assert_replays(&mut server.client(), &sent);
}
