//! Restores beside production, and restores of earlier states.
//!
//! A *drill* restores a store with `--read-only` while *production*, the broker that owns the tier, goes on. It must
//! neither write to the tier nor displace production.
use super::*;
use crate::common::Node;
use crate::common::findings::await_finding;
use crate::common::group::NAME_SERVER;
use crate::tiering::s3::{Minio, SECRET, stopped_on_s3};
use std::net::TcpStream;
use std::process::Command;
use uringmq_kit::{free_port, now_ms, stays};
use uringmq_proto::codes::request;

/// Restores into the store of `target` with the configuration file of `source`. Returns the error, if any.
fn restore(source: &Process, target: &Process, flags: &[&str]) -> Result<(), String> {
    restore_command(source, &target.store()).args(flags).run().into_result().map(drop)
}

#[test]
fn a_restore_that_is_refused_or_fails_leaves_an_unreachable_master_uploading() {
    let (production, sent) = with_history("drill-unreachable", "brokerIP1=127.0.0.2");
    production.client().sent("T", 0, &props(&[("DELAY", "2")]), &[7; 200_000]);
    await_snapshot(&mut production.client());
    slow_down(&production);
    let target = stopped("drill-unreachable-target", "");
    assert!(restore(&production, &target, &[]).unwrap_err().contains("--read-only"));
    let conf = fs::read_to_string(production.conf_path()).unwrap();
    fs::write(target.conf_path(), conf + "\nmappedFileSizeCommitLog=131072\nmaxMessageSize=1024").unwrap();
    let failure = restore(&target, &target, &["--force"]).unwrap_err();
    assert!(failure.contains("does not fit into a segment"), "{failure}");
    assert_owns(&mut production.client(), &sent);
}

#[test]
fn a_read_only_store_with_productions_file_displaces_nobody() {
    let (group, beside) = group_with_tier("drill-file", 1);
    let mut production = group.client_of_master();
    let sent = send(&mut production, "T", 0..10);
    await_snapshot(&mut production);
    let port = free_port();
    let conf = fs::read_to_string(group.brokers[0].conf_path()).unwrap();
    let conf = format!("{conf}\nlistenPort={port}\nhaListenPort=0\nstorePathRootDir={}\n", beside.store().display());
    let mut drill = Node::new("broker", beside.dir.clone(), conf, port);
    restore(&group.brokers[0], &drill, &["--read-only"]).unwrap();
    production.delete_topic("T");
    await_snapshot(&mut production);
    fs::remove_file(drill.store().join("readOnly")).unwrap();
    let master = group.master();
    drill.start();
    await_finding(drill.addr, "readOnlyStore", "never writes");
    assert_replays(&mut drill.client(), &sent);
    assert_eq!(send(&mut drill.client(), "T", 10..11)[0].queue_offset, 10);
    let brokers = || group.servers[NAME_SERVER].client().text(request::GET_BROKER_CLUSTER_INFO, &[]);
    assert!(stays(|| !brokers().contains(&drill.addr.to_string()) && group.master() == master));
    assert!(!drill.store().join("brokerIdentity").exists());
    assert_wrote_nothing(&mut drill.client());
    await_snapshot(&mut production);
}

#[test]
fn an_earlier_state_is_inspected_and_then_restored_with_consent() {
    let (mut server, sent) = with_history("drill-at", "");
    let at = now_ms().to_string();
    await_snapshot(&mut server.client());
    server.client().delete_topic("T");
    send(&mut server.client(), "Later", 0..7);
    await_snapshot(&mut server.client());
    let mut drill = stopped("drill-at-copy", &url_of(&server));
    assert!(restore(&server, &drill, &["--read-only", "--at", "30d"]).is_err());
    restore(&server, &drill, &["--read-only", "--at", &at]).unwrap();
    drill.start_stopped();
    assert_replays(&mut drill.client(), &sent);
    let ran = tier_command(&drill, "takeover --yes --force");
    assert!(!ran.is_success() && ran.said().contains("read-only"), "{ran:?}");
    server.kill();
    fs::remove_dir_all(server.store()).unwrap();
    let refusal = restore(&server, &server, &["--at", &at]).unwrap_err();
    assert!(refusal.contains("7 of Later"), "{refusal}");
    restore(&server, &server, &["--at", &at, "--yes"]).unwrap();
    server.start_stopped();
    assert_owns(&mut server.client(), &sent);
    assert_eq!(server.client().bounds("Later", 0).1, 0);
    tier_command(&server, "verify").succeeds();
}

#[test]
fn a_retention_that_was_raised_at_run_time_outlasts_a_restore_and_the_grace_period() {
    let (mut server, clock, mut client) = start_with_clock("drill-retention", "");
    let deployed = fs::read(server.conf_path()).unwrap();
    client.update_config("tieredStoreFileReservedTime=8760");
    client.create_topic_with("Short", "1", "+reserve.time=72");
    let sent = send(&mut client, "T", 0..10);
    send(&mut client, "Short", 0..1);
    await_snapshot(&mut client);
    fs::write(server.conf_path(), deployed).unwrap();
    lose_and_restore(&mut server);
    let mut hours = 0;
    wait_for("the expiry of a topic with the file's retention", || {
        hours += 100;
        clock.elapse(hours * 3600).unwrap();
        expire_log(&server);
        await_snapshot(&mut server.client());
        server.client().bounds("Short", 0).0 == 1
    });
    assert_replays(&mut server.client(), &sent);
}

/// Has MinIO issue credentials that can only list and get. Returns them as variables of the environment.
fn read_only_credentials(minio: &Minio) -> [(&'static str, String); 3] {
    const POLICY: &str = r#"Policy={"Version":"2012-10-17","Statement":[{"Effect":"Allow",
        "Action":["s3:GetObject","s3:ListBucket"],"Resource":["arn:aws:s3:::*"]}]}"#;
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:sts", "--user", &format!("test:{SECRET}")]);
    curl.args(["-d", "Action=AssumeRole&Version=2011-06-15", "--data-urlencode", POLICY]);
    let xml = curl.arg(format!("http://127.0.0.1:{}/", minio.port)).run().stdout;
    let element = |name| xml.split(['<', '>']).skip_while(|part| *part != name).nth(1).expect(&xml).to_owned();
    [
        ("AWS_ACCESS_KEY_ID", element("AccessKeyId")),
        ("AWS_SECRET_ACCESS_KEY", element("SecretAccessKey")),
        ("AWS_SESSION_TOKEN", element("SessionToken")),
    ]
}

#[test]
#[ignore = "needs MinIO and a network namespace"]
fn a_drill_needs_only_the_rights_to_list_and_get() {
    let (mut production, minio) = stopped_on_s3("drill-s3");
    production.start_stopped();
    let sent = send(&mut production.client(), "T", 0..10);
    await_snapshot(&mut production.client());
    let credentials = read_only_credentials(&minio);
    let mut drill =
        stopped("drill-s3-copy", &format!("{}objectStoreAccessKey=\nobjectStoreSecretKey=", minio.settings()));
    fs::write(drill.conf_path(), &drill.settings).unwrap();
    let restore = |flag| restore_command(&drill, &drill.store()).arg(flag).envs(credentials.clone()).run();
    restore("--force").fails_with("rights");
    restore("--read-only").succeeds();
    drill.through = vec!["env".to_owned()];
    drill.through.extend(credentials.map(|(name, value)| format!("{name}={value}")));
    drill.start_stopped();
    assert_replays(&mut drill.client(), &sent);
    tier_command(&drill, "verify").succeeds();
    assert_wrote_nothing(&mut drill.client());
    assert_owns(&mut production.client(), &sent);
}

#[test]
fn no_other_store_opens_productions_commit_log() {
    let (production, sent) = with_history("drill-log", "");
    let shared =
        format!("{}storePathCommitLog={}", url_of(&production), production.store().join("commitlog").display());
    let mut other = stopped("drill-log-other", &shared);
    let refusal = other.refusal();
    assert!(refusal.contains("another process has this commit log open"), "{refusal}");
    fs::remove_dir_all(other.store()).unwrap();
    restore(&other, &other, &["--read-only"]).unwrap();
    other.start_stopped();
    assert_replays(&mut other.client(), &sent);
    assert_owns(&mut production.client(), &sent);
}

#[test]
fn a_takeover_by_the_original_undoes_a_mistaken_restore() {
    let (mut original, mut sent) = with_history("drill-back", "");
    let at = now_ms().to_string();
    sent.extend(send(&mut original.client(), "T", 10..20));
    expire_log(&original);
    assert!(original.stop().success());
    restore(&original, &stopped("drill-back-mistake", ""), &["--at", &at, "--yes", "--force"]).unwrap();
    original.start_stopped();
    await_problem(&original, "has replaced this store");
    tier_command(&original, "takeover --yes").succeeds();
    assert_owns(&mut original.client(), &sent);
}

#[test]
fn a_backlog_that_only_the_disks_retention_kept_outlasts_two_restores() {
    let (mut server, clock, mut client) = start_with_clock("drill-disk", "tieredStoreGraceHours=0");
    let sent = send(&mut client, "T", 0..10);
    await_snapshot(&mut client);
    clock.elapse(100 * 3600).unwrap();
    assert!(eventually(|| !objects(&server, "summary").is_empty()));
    for _ in 0..2 {
        await_snapshot(&mut server.client());
        lose_and_restore(&mut server);
    }
    await_snapshot(&mut server.client());
    assert_replays(&mut server.client(), &sent);
    expire_log(&server);
    assert!(eventually(|| server.client().bounds("T", 0).0 == 10));
}

#[test]
fn a_drill_listens_only_on_loopback_unless_it_is_told_otherwise() {
    let (production, _) = with_history("drill-loopback", "");
    let mut drill = stopped("drill-loopback-copy", &format!("{}\nbindAddress=0.0.0.0\n", url_of(&production)));
    restore(&production, &drill, &["--read-only"]).unwrap();
    // A socket on 0.0.0.0 also accepts connections to this address.
    let is_open =
        |drill: &Server| [drill.broker, drill.namesrv].map(|at| TcpStream::connect(("127.0.0.2", at.port())).is_ok());
    drill.start_stopped();
    assert_eq!(is_open(&drill), [false; 2]);
    assert!(drill.stop().success());
    drill.settings += "\nreadOnlyBindAddress=0.0.0.0\n";
    drill.start_stopped();
    assert_eq!(is_open(&drill), [true; 2]);
}

#[test]
fn a_drain_names_the_history_that_only_its_tier_has() {
    let (server, mut client) = start("drain-history", "");
    client.create_topic_with("Audit", "1", "+reserve.time=365d");
    let drain = |flags: &str| tool::run_admin(server.namesrv, &format!("drain -b broker-a --status{flags}")).succeeds();
    let said = drain("");
    assert!(said.contains("keeps the history of Audit") && said.contains("export -t TOPIC"), "{said}");
    assert!(!drain(" --ignoreHistory").contains("history"));
    client.create_topic("Orders", 1);
    assert!(drain("").contains("keeps the history of Audit, which"));
    client.update_config("tieredStoreFileReservedTime=8760");
    assert!(drain("").contains("keeps the history of Audit; Orders, which"), "{}", drain(""));
}
