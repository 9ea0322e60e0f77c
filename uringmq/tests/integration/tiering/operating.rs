//! Settings, `admin tier`, `doctor` and metrics.
use super::*;
use crate::common::eventually;
use crate::operating::Http;

#[test]
fn status_verification_doctor_and_metrics_show_a_sound_tier() {
    let (server, mut client) = start("status", "tieredStoreGraceHours=0");
    send(&mut client, "T", 0..100);
    await_snapshot(&mut client);
    assert!(eventually(|| admin(&server, "tier status").0));
    assert!(admin(&server, "tier status").1.contains("tier/DefaultCluster/broker-a"));
    let metric = |name| Http::of(&server).metric(name, &[]);
    // The figures agree only between uploads, and once replaced objects have been deleted.
    until("a report that matches the files and the metrics", || {
        let report: Value = serde_json::from_str(&admin(&server, "tier verify --json").1).unwrap();
        assert_eq!(report[0]["badObjects"], 0, "{report}");
        let files = ["pack", "snapshot"].iter().flat_map(|folder| objects(&server, folder)).count();
        let bytes = metric("uringmq_tier_stored_bytes").expect("the stored bytes");
        (report[0]["checkedObjects"] == files && report[0]["totalBytes"].as_f64() == Some(bytes)).then_some(())
    });
    assert!(
        admin(&server, "doctor")
            .1
            .lines()
            .any(|line| line.starts_with("ok") && line.contains("tier/DefaultCluster/broker-a"))
    );
    assert_eq!(metric("uringmq_tier_up"), Some(1.0));
    until("no lag", || metric("uringmq_tier_lag_bytes").filter(|bytes| *bytes == 0.0));
}

#[test]
fn reserve_time_without_a_tier_warns() {
    let mut server = Server::start("tiering-off", "");
    let line = format!("updateTopic -b {} -t T -a +reserve.time=24", server.broker);
    assert!(admin(&server, &line).1.contains("tieredStoreUrl is not set"));
    server.kill();
    server.start_stopped();
    assert!(eventually(|| server.log().matches("reserve.time of topic T has no effect").count() == 2));
    assert!(eventually(|| admin(&server, "doctor")
        .1
        .lines()
        .any(|line| line.starts_with("warn") && line.contains("reserve.time"))));
    assert!(admin(&server, "tier status").1.contains("no broker has tiered storage"));
}

#[test]
fn a_wrong_location_is_named_without_its_secret() {
    let mut server = stopped("wrong", "");
    let settings = server.settings.clone();
    for (lines, named) in [
        ("tieredStoreUrl=/mnt/tier", "must be s3://BUCKET/PREFIX"),
        ("tieredStoreUrl=s3://id:hunter2@bucket/x", "must not hold credentials"),
        ("tieredStoreUrl=s3://bucket/x?secretKey=hunter2", "takes only the options"),
        (
            "tieredStoreUrl=s3://bucket\nobjectStoreEndpoint=127.0.0.1:1\nobjectStoreSecretKey=hunter2",
            "objectStoreEndpoint",
        ),
        ("tieredStoreUrl=file:///proc/tier", "cannot create the directory"),
    ] {
        server.settings = format!("{settings}\n{lines}");
        let refusal = server.refusal();
        assert!(refusal.contains(named) && !refusal.contains("hunter2"), "{refusal}");
    }
    server.settings = format!("{settings}\nobjectStoreSecretKey=hunter2");
    server.start_stopped();
    let mut client = server.client();
    assert!(!String::from_utf8_lossy(&client.ok(26, &[], b"").body).contains("hunter2"));
    assert_eq!(client.call(25, &[], b"tieredStoreUrl=file:///elsewhere").code, 16);
}

#[test]
fn a_lower_grace_period_applies_after_the_former_one_even_through_a_restart() {
    let (mut server, clock, mut client) = start_with_clock("grace-lowered", "");
    let sent = send(&mut client, "T", 0..5);
    let path = server.store().join("config/groupSettings.json");
    let await_saved = |part: &str| {
        until(part, || std::fs::read_to_string(&path).ok().filter(|text| text.replace(' ', "").contains(part)))
    };
    await_saved("tierGrace");
    client.delete_topic("T");
    client.ok(25, &[], b"tieredStoreGraceHours=0");
    await_saved(r#""lowered":["#);
    server.kill();
    server.start_stopped();
    let mut client = server.client();
    await_snapshot(&mut client);
    clock.elapse(23 * 3600).unwrap();
    await_snapshot(&mut client);
    until("the undelete", || admin(&server, "tier undelete -t T").0.then_some(()));
    assert_replays(&mut client, &sent);
    client.delete_topic("T");
    await_snapshot(&mut client);
    clock.elapse(25 * 3600).unwrap();
    until("the deletion is final", || server.log().contains("T: 5 (deleted)").then_some(()));
}
