//! Probes of the keys for tiered storage.
use crate::common::tiering::{
    self, SEGMENT_BYTES, assert_replays, await_upload, expire_log, fill, send, start, start_with_clock, status,
};
use crate::immediate::Key;
use uringmq_kit::{eventually, stays};
use uringmq_proto::codes::response;

probes! { BROKER:
    reserved_time => "tieredStoreFileReservedTime",
    grace => "tieredStoreGraceHours",
    period => "tieredStoreGroupCommitTimeout",
    gaps => "tieredStoreAllowGaps",
}

fn reserved_time(key: &Key) {
    let (_server, clock, mut client) = start_with_clock(&key.dir(), "tieredStoreGraceHours=0");
    let sent = send(&mut client, "T", 0..5);
    tiering::leave_only_in_tier(&mut client);
    clock.elapse(10 * 3600).unwrap();
    assert!(stays(|| client.bounds("T", 0).0 == 0));
    assert_replays(&mut client, &sent);
    key.set(&mut client, "9");
    assert!(eventually(|| client.bounds("T", 0) == (5, 5)));
}

fn grace(key: &Key) {
    let (server, clock, mut client) = start_with_clock(&key.dir(), "tieredStoreGraceHours=0");
    send(&mut client, "T", 0..5);
    expire_log(&server);
    key.set(&mut client, "24");
    client.update_config("tieredStoreFileReservedTime=0");
    assert!(eventually(|| status(&mut client)["removals"].get(0).is_some()));
    clock.elapse(10 * 3600).unwrap();
    assert!(stays(|| client.bounds("T", 0).0 == 0));
    clock.elapse(25 * 3600).unwrap();
    assert!(eventually(|| client.bounds("T", 0) == (5, 5)));
}

fn period(key: &Key) {
    let (_server, mut client) = start(&key.dir(), "tieredStoreGroupCommitTimeout=3600000");
    assert!(eventually(|| !status(&mut client)["snapshotMs"].is_null()));
    send(&mut client, "T", 0..5);
    assert!(stays(|| status(&mut client)["logEnd"] == 0));
    key.set(&mut client, "100");
    await_upload(&mut client);
}

/// A full disk refuses sends rather than delete what is not uploaded, until gaps are allowed.
fn gaps(key: &Key) {
    let Some(disk) = key.disk() else { return };
    let (server, mut client) = start(&key.dir(), &format!("{}\ncleanFileForciblyEnable=true", disk.store_setting()));
    client.create_topic_with("Filler", "1", "+reserve.time=0");
    let early = send(&mut client, "T", 0..5);
    fill(&mut client, SEGMENT_BYTES);
    await_upload(&mut client);
    // With a file in place of the directory, every request fails. The broker is paused for each swap, because an
    // upload would recreate the missing directory.
    let (tier, aside) = (server.dir.join("tier"), server.dir.join("aside"));
    server.signal("STOP");
    std::fs::rename(&tier, &aside).and_then(|()| std::fs::write(&tier, "")).unwrap();
    server.signal("CONT");
    // A round that begins before the first failure stays in memory, and is uploaded later.
    fill(&mut client, 1);
    assert!(eventually(|| status(&mut client)["problem"].is_string()));
    let lost = send(&mut client, "T", 5..10);
    let refusal = (0..1000)
        .map(|_| client.send("Filler", 0, "", &[7; 100_000]))
        .find(|sent| sent.code != response::SUCCESS)
        .unwrap();
    assert!(
        refusal.code == response::SERVICE_NOT_AVAILABLE
            && stays(|| client.log_range().start <= lost[0].phy_offset as u64),
        "{refusal:?}"
    );
    key.set(&mut client, "true");
    assert!(eventually(|| client.send("Filler", 0, "", &[7; 100_000]).code == response::SUCCESS
        && client.log_range().start > lost[4].phy_offset as u64));
    server.signal("STOP");
    std::fs::remove_file(&tier).and_then(|()| std::fs::rename(&aside, &tier)).unwrap();
    server.signal("CONT");
    assert!(eventually(|| status(&mut client)["gapBytes"].as_u64() > Some(0)));
    let late = send(&mut client, "T", 10..15);
    let replayed = client.pull_all("T", 0, 0, 10);
    assert_eq!(tiering::identities(&replayed), tiering::identities(&[early, late].concat()));
}
