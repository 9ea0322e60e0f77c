//! Store times and retention through clock steps.
use crate::common::clock;
use uringmq_kit::{Client, Pull, eventually, now_ms, props, stays};

const YEAR_S: i64 = 365 * 24 * 3600;

/// Returns the message's store time.
fn send(client: &mut Client, key: &str) -> i64 {
    let offset = client.sent("T", 0, &props(&[("KEYS", "all")]), key.as_bytes()).queue_offset;
    client.pull(&Pull::at("T", 0, offset)).messages[0].store_timestamp_ms
}

#[test]
fn a_corrected_clock_leaves_store_times_and_searches_right() {
    for error_s in [YEAR_S, -YEAR_S] {
        let (mut server, clock) = clock::start(&format!("store-times{error_s}"), "shards=2");
        let mut client = server.client_with_topic("T", 1);
        let before_ms = send(&mut client, "before");
        let backup = std::fs::read(server.table("clock.json")).unwrap();
        clock.set(error_s).unwrap();
        clock.elapse(600).unwrap();
        let [wrong_ms, ..] = [(); 3].map(|()| send(&mut client, "wrong"));
        clock.set(0).unwrap();
        clock.elapse(1200).unwrap();
        let sent_ms = now_ms();
        let after_ms = send(&mut client, "after");
        assert!((sent_ms - 1..=now_ms() + 1).contains(&(after_ms - 1_200_000)), "{after_ms} at {sent_ms}");
        assert!(eventually(|| server.log().matches("the wall clock stepped").count() >= 2));
        assert!(server.stop().success());
        std::fs::write(server.table("clock.json"), backup).unwrap();
        let mut client = server.resume();
        let dates = [before_ms, before_ms + 500_000, after_ms, after_ms + 1];
        assert_eq!(dates.map(|date_ms| client.search("T", 0, date_ms, "")), [0, 1, 4, 5], "{error_s}");
        assert_eq!(client.search("T", 0, wrong_ms, ""), i64::from(error_s > 0), "the earlier of its meanings");
        for (store_ms, body) in [(before_ms, "before"), (wrong_ms, "wrong"), (after_ms, "after")] {
            let time = store_ms.to_string();
            let (_, found) = client.query("T", "all", &[("beginTimestamp", &time), ("endTimestamp", &time)]);
            assert_eq!(found.first().map(|message| &*message.body), Some(body.as_bytes()), "{error_s}");
        }
    }
}

#[test]
fn a_clock_that_jumps_ahead_expires_no_segment() {
    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    let settings = format!("mappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\ndeleteWhen={hours}");
    let (mut server, clock) = clock::start("store-times-retention", &settings);
    let mut client = server.client_with_topic("T", 1);
    for _ in 0..10 {
        client.sent("T", 0, "", &vec![7; 300_000]);
    }
    assert!(server.stop().success());
    clock.set(YEAR_S).unwrap();
    let mut client = server.resume();
    assert!(stays(|| client.bounds("T", 0) == (0, 10)), "a step while the broker was stopped");
    clock.set(2 * YEAR_S).unwrap();
    assert!(stays(|| client.bounds("T", 0) == (0, 10)), "a step while it runs");
    assert!(server.stop().success());
    clock::reboot(&server);
    clock.set(3 * YEAR_S).unwrap();
    let mut client = server.resume();
    assert!(stays(|| client.bounds("T", 0) == (0, 10)), "a step during a reboot");
    clock.set(-YEAR_S).unwrap();
    let mut client = server.restart();
    // The retention is 72 hours.
    clock.elapse(71 * 3600).unwrap();
    assert!(stays(|| client.bounds("T", 0) == (0, 10)), "a restart after the correction");
    clock.elapse(73 * 3600).unwrap();
    assert!(eventually(|| client.bounds("T", 0) == (9, 10)), "{:?}", client.bounds("T", 0));
}
