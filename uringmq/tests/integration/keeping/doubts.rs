//! Kept messages stay when a start lacks the table or the disk that they depend on.
use super::*;

/// A stopped server whose group `away` is owed five kept messages. They are four days old.
fn with_old_backlog(name: &str) -> (Server, Clock) {
    let (mut server, clock, mut client) = start(name, "");
    send_numbered(&mut client, "T", 0..5, 10);
    consume_to(&mut client, "away", "T", 0);
    expire_after(&mut client, &clock, 4);
    End::Stopped.apply(&mut server);
    (server, clock)
}

#[test]
fn a_lone_broker_that_has_lost_a_table_releases_nothing_for_three_days() {
    let (mut server, clock) = with_old_backlog("lost-table");
    for name in ["subscriptionGroup.json", "subscriptionGroup.json.bak"] {
        std::fs::write(server.store().join("config").join(name), r#"{"subscriptionGroupTable":{}}"#).unwrap();
    }
    let mut client = server.resume();
    server.await_log("kept messages stay for 72 hours");
    expire(&mut client);
    assert_has(&mut client, "T", 0..5);
    clock.elapse(8 * DAY_S).unwrap();
    await_first(&mut client, "T", 5);
}

#[test]
fn a_lone_broker_does_not_start_without_the_disk_of_its_kept_files() {
    let (mut server, _clock) = with_old_backlog("unmounted");
    let (mount_point, disk) = (server.store().join("compacted"), server.dir.join("disk"));
    std::fs::rename(&mount_point, &disk).unwrap();
    std::fs::create_dir(&mount_point).unwrap();
    let refusal = server.refusal();
    assert!(refusal.contains("all kept messages are missing") && refusal.contains("directory T/0"), "{refusal}");
    std::fs::rename(&disk, &mount_point).unwrap();
    assert_has(&mut server.resume(), "T", 0..5);
}
