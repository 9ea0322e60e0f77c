//! A clean stop uploads the rest.
use crate::failover::ALL_ACK;
use crate::failover::group::Group;
use crate::tiering::s3::stopped_on_s3;
use crate::tiering::*;
use nix::sys::signal::Signal;

#[test]
fn a_restore_after_a_clean_stop_has_the_last_message_and_offset() {
    for (name, settings) in [("stop-1", "shards=1"), ("stop-8", "shards=8")] {
        let settings = format!("{settings}\ntieredStoreGroupCommitTimeout=3600000\nflushIntervalCommitLog=60000");
        let (mut server, mut client) = start(name, &settings);
        let sent = send(&mut client, "T", 0..10);
        client.ok(200, &[], br#"{"groupName":"g"}"#);
        client.commit("g", "T", 0, 7);
        assert!(server.stop().success());
        let log = server.log();
        assert!(log.contains("stopped clean") && !log.contains("failed to finish the uploads"), "{log}");
        std::fs::remove_dir_all(server.store()).unwrap();
        assert!(try_restore(&server, &["--force"]).status.success());
        server.start_stopped();
        assert_replays(&mut server.client(), &sent);
        assert_eq!(server.client().stored_offset("g", "T", 0), Some(7));
    }
}

#[test]
fn a_group_uploads_the_rest_whether_its_replicas_stop_in_turn_or_at_once() {
    for at_once in [1, 2] {
        let dir = crate::common::test_dir(&format!("tiering-stop-group-{at_once}-tier"));
        let tier = format!("tieredStoreGroupCommitTimeout=3600000\ntieredStoreUrl=file://{}/tier", dir.display());
        let mut group = Group::start(&format!("tiering-stop-group-{at_once}"), 2, &format!("{ALL_ACK}\n{tier}"));
        group.in_sync(&[1, 2]);
        send(&mut group.client_of_master(), "T", 0..10);
        for brokers in group.brokers.chunks_mut(at_once) {
            std::thread::scope(|scope| {
                for broker in brokers {
                    scope.spawn(|| assert!(broker.stop().success()));
                }
            });
        }
        std::fs::remove_dir_all(group.brokers[0].store()).unwrap();
        let output = try_restore(&group.brokers[0], &["--read-only"]);
        assert!(String::from_utf8_lossy(&output.stdout).contains("messages: 10 in"), "{at_once}: {output:?}");
    }
}

#[test]
fn a_master_that_hands_over_warns_if_nobody_can_upload_the_rest() {
    let tier = crate::common::test_dir("tiering-stop-warns-tier").join("tier");
    let mut group =
        Group::start("tiering-stop-warns", 2, &format!("{ALL_ACK}\ntieredStoreUrl=file://{}", tier.display()));
    group.in_sync(&[1, 2]);
    let (master, _) = group.master();
    let mut client = group.client_of_master();
    until("the master's claim", || (status(&mut client)["isWriter"] == true).then_some(()));
    // The tier's own directory stays, because the successor needs it to start.
    let entries = std::fs::read_dir(&tier).unwrap().flatten();
    let cluster = entries.map(|entry| entry.path()).find(|path| path.is_dir()).expect("the cluster's directory");
    // An upload can recreate the directory between the two steps.
    until("a file in its place", || std::fs::remove_dir_all(&cluster).and_then(|()| std::fs::write(&cluster, "")).ok());
    send(&mut client, "T", 0..1);
    assert!(group.brokers[master].stop().success());
    let log = group.brokers[master].log();
    assert!(log.contains("failed to finish the uploads"), "{log}");
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_stop_ends_clean_while_the_bucket_hangs_and_says_what_is_left() {
    let (mut server, minio) = stopped_on_s3("s3-stop");
    server.start_stopped();
    await_snapshot(&mut server.client());
    minio.process.signal(Signal::SIGSTOP);
    send(&mut server.client(), "T", 0..1);
    assert!(server.stop().success());
    let log = server.log();
    assert!(log.contains("failed to finish the uploads") && log.contains("stopped clean"), "{log}");
}
