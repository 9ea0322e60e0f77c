//! A disk above `diskSpaceCleanForciblyRatio`. It has 64 MiB, and a server is dropped before it.
use crate::common::disk::Disk;
use crate::common::keeping::{SETTINGS, assert_has, assert_numbered, consume_to, send_numbered};
use crate::common::{Server, test_dir};
use uringmq_kit::{Client, until, wait_for};
use uringmq_proto::codes::response::{SERVICE_NOT_AVAILABLE, SUCCESS};

fn start(name: &str, more: &str) -> Option<(Server, Disk, Client)> {
    let disk = Disk::mount(&test_dir(&format!("short-disk-{name}")))?;
    let small = "mappedFileSizeConsumeQueue=20000\nmessageIndexEnable=false\ntimerWheelEnable=false";
    let settings = format!("{SETTINGS}\n{}\n{small}\ncleanFileForciblyEnable=auto\n{more}", disk.store_setting());
    let (server, mut client) = Server::start(&format!("short-disk-server-{name}"), &settings).with_topic("T", 1);
    client.create_topic("Other", 1);
    Some((server, disk, client))
}

/// Sends until the broker refuses, and returns the remark.
fn refusal(client: &mut Client, topic: &str) -> String {
    let refused = until("a refusal", || Some(client.send(topic, 0, "", b"x")).filter(|sent| sent.code != SUCCESS));
    assert_eq!(refused.code, SERVICE_NOT_AVAILABLE, "{}", refused.remark);
    refused.remark
}

#[test]
fn other_files_that_fill_the_disk_cause_refusals_and_no_loss() {
    let Some((server, disk, mut client)) = start("others", "") else { return };
    send_numbered(&mut client, "T", 0..50, 100_000);
    disk.fill_to(88);
    assert!(refusal(&mut client, "T").contains("mostly with messages of topic[T]"));
    client.sent("Other", 0, "", b"goes on");
    disk.fill_to(92);
    assert!(refusal(&mut client, "Other").contains("the disk is nearly full"));
    // The sends before the first refusal follow the numbered ones.
    let (first, end) = client.bounds("T", 0);
    assert_eq!(first, 0);
    assert_numbered(&client.pull_all("T", 0, 0, end as usize)[..50], 0..50);
    disk.fill_to(50);
    wait_for("sends", || client.send("T", 0, "", b"again").code == SUCCESS);
    drop(server);
}

#[test]
fn a_flood_that_is_consumed_is_deleted_early_and_evicts_nothing_else() {
    let Some((server, disk, mut client)) = start("flood", "fileReservedTime=72") else { return };
    client.create_topic("Unread", 1);
    send_numbered(&mut client, "Unread", 0..5, 10);
    send_numbered(&mut client, "Other", 0..5, 10);
    consume_to(&mut client, "slow", "Other", 2);
    send_numbered(&mut client, "T", 0..50, 100_000);
    consume_to(&mut client, "g", "T", 0);
    disk.fill_to(87);
    refusal(&mut client, "T");
    let end = client.bounds("T", 0).1;
    consume_to(&mut client, "g", "T", end);
    wait_for("an early deletion", || client.bounds("T", 0).0 > 0 && client.bounds("Other", 0).0 == 2);
    wait_for("sends", || client.send("T", 0, "", b"again").code == SUCCESS);
    assert_has(&mut client, "Other", 2..5);
    assert_has(&mut client, "Unread", 0..5);
    drop(server);
}

#[test]
fn forced_cleaning_deletes_a_backlog_but_no_reserve() {
    let Some((server, disk, mut client)) = start("forced", "cleanFileForciblyEnable=true") else { return };
    client.create_topic_with("Year", "1", "+reserve.time=365d");
    send_numbered(&mut client, "Year", 0..5, 10);
    send_numbered(&mut client, "T", 0..50, 100_000);
    consume_to(&mut client, "g", "T", 0);
    disk.fill_to(88);
    wait_for("a forced deletion", || client.bounds("T", 0).0 > 0);
    server.await_log("retention removed unconsumed messages");
    assert_has(&mut client, "Year", 0..5);
    drop(server);
}
