//! Settings, `admin tier`, `doctor` and metrics.
use super::*;
use crate::common::http::Http;
use uringmq_kit::eventually;
use uringmq_proto::codes::{request, response};

#[test]
fn status_verification_doctor_and_metrics_show_a_sound_tier() {
    let (server, mut client) = start("status", "tieredStoreGraceHours=0");
    send(&mut client, "T", 0..100);
    await_snapshot(&mut client);
    assert!(eventually(|| admin(&server, "tier status").is_success()));
    assert!(admin(&server, "tier status").said().contains("tier/DefaultCluster/broker-a"));
    let metric = |name| Http::of(&server).metric(name, &[]);
    // The figures agree only between uploads, and once replaced objects have been deleted.
    wait_for("a report that matches the files and the metrics", || {
        let report: Value = serde_json::from_str(&admin(&server, "tier verify --json").said()).unwrap();
        assert_eq!(report[0]["badObjects"], 0, "{report}");
        let files = ["pack", "snapshot"].iter().flat_map(|folder| objects(&server, folder)).count();
        let bytes = metric("uringmq_tier_stored_bytes").expect("the stored bytes");
        report[0]["checkedObjects"] == files && report[0]["totalBytes"].as_f64() == Some(bytes)
    });
    let report = admin(&server, "doctor").said();
    assert!(report.lines().any(|line| line.starts_with("ok") && line.contains("tier/DefaultCluster/broker-a")));
    assert_eq!(metric("uringmq_tier_up"), Some(1.0));
    until("no lag", || metric("uringmq_tier_lag_bytes").filter(|bytes| *bytes == 0.0));
}

#[test]
fn a_wrong_location_is_named_without_its_secret() {
    let mut server = stopped("wrong", "");
    let settings = server.settings.clone();
    for (lines, named) in [
        ("tieredStoreUrl=s3://id:hunter2@bucket/x", "must not hold credentials"),
        ("tieredStoreUrl=file:///proc/tier", "cannot create the directory"),
    ] {
        server.settings = format!("{settings}\n{lines}");
        let refusal = server.refusal();
        assert!(refusal.contains(named) && !refusal.contains("hunter2"), "{refusal}");
    }
    server.settings = format!("{settings}\nobjectStoreSecretKey=hunter2");
    let mut client = server.resume();
    assert!(!client.text(request::GET_BROKER_CONFIG, &[]).contains("hunter2"));
    assert_eq!(
        client.call(request::UPDATE_BROKER_CONFIG, &[], b"tieredStoreUrl=file:///elsewhere").code,
        response::NO_PERMISSION
    );
}

#[test]
fn a_lower_grace_period_applies_after_the_former_one_even_through_a_restart() {
    let (mut server, clock, mut client) = start_with_clock("grace-lowered", "");
    let sent = send(&mut client, "T", 0..5);
    let path = server.table("groupSettings.json");
    let await_saved = |part: &str| {
        until(part, || std::fs::read_to_string(&path).ok().filter(|text| text.replace(' ', "").contains(part)))
    };
    await_saved("tierGrace");
    client.delete_topic("T");
    client.update_config("tieredStoreGraceHours=0");
    await_saved(r#""lowered":["#);
    let mut client = server.kill_and_start();
    await_snapshot(&mut client);
    clock.elapse(23 * 3600).unwrap();
    await_snapshot(&mut client);
    wait_for("the undelete", || admin(&server, "tier undelete -t T").is_success());
    assert_replays(&mut client, &sent);
    client.delete_topic("T");
    await_snapshot(&mut client);
    clock.elapse(25 * 3600).unwrap();
    server.await_log("T: 5 (deleted)");
}
