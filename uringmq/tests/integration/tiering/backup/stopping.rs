//! A clean stop uploads the rest.
use crate::common::group::{ALL_ACK, Group};
use crate::common::test_dir;
use crate::tiering::s3::stopped_on_s3;
use crate::tiering::*;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use nix::sys::signal::Signal;
use uringmq_proto::codes::response;

#[test]
fn a_restore_after_a_clean_stop_has_the_last_message_and_offset() {
    for (name, settings) in [("stop-1", "shards=1"), ("stop-8", "shards=8")] {
        let settings = format!("{settings}\ntieredStoreGroupCommitTimeout=3600000\nflushIntervalCommitLog=60000");
        let (mut server, mut client) = start(name, &settings);
        let sent = send(&mut client, "T", 0..10);
        client.create_group("g");
        client.commit("g", "T", 0, 7);
        assert!(server.stop().success());
        let log = server.log();
        assert!(log.contains("stopped clean") && !log.contains("failed to finish the uploads"), "{log}");
        restore_with(&mut server, "--force");
        assert_replays(&mut server.client(), &sent);
        assert_eq!(server.client().stored_offset("g", "T", 0), Some(7));
    }
}

#[test]
fn a_group_uploads_the_rest_whether_its_replicas_stop_in_turn_or_at_once() {
    for at_once in [1, 2] {
        let dir = test_dir(&format!("tiering-stop-group-{at_once}-tier"));
        let tier = format!("tieredStoreGroupCommitTimeout=3600000\ntieredStoreUrl=file://{}/tier", dir.display());
        let mut group = Group::synced(&format!("tiering-stop-group-{at_once}"), 2, &format!("{ALL_ACK}\n{tier}"));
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
        assert!(output.stdout.contains("messages: 10 in"), "{at_once}: {output:?}");
    }
}

#[test]
fn without_the_tiers_directory_a_handover_warns_and_the_successor_serves_and_uploads_later() {
    let tier = test_dir("tiering-stop-warns-tier").join("tier");
    let settings = format!("{ALL_ACK}\ntieredStoreGroupCommitTimeout=1000\ntieredStoreUrl=file://{}", tier.display());
    let mut group = Group::synced("tiering-stop-warns", 2, &settings);
    let (master, _) = group.master();
    let mut client = group.client_of_master();
    wait_for("the master's claim", || status(&mut client)["isWriter"] == true);
    let file = tier.with_extension("swapped");
    std::fs::write(&file, "").unwrap();
    let swap_with_file = || renameat2(AT_FDCWD, &tier, AT_FDCWD, &file, RenameFlags::RENAME_EXCHANGE).unwrap();
    swap_with_file();
    send(&mut client, "T", 0..1);
    assert!(group.brokers[master].stop().success());
    let log = group.brokers[master].log();
    assert!(log.contains("failed to finish the uploads"), "{log}");
    group.await_take_over();
    client = group.client_of_master();
    until("the problem", || status(&mut client)["problem"].as_str()?.find("cannot create the directory"));
    wait_for("a send", || client.send("T", 0, "", b"x").code == response::SUCCESS);
    swap_with_file();
    await_upload(&mut client);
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
