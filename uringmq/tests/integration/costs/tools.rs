//! What `uringmq admin`, `uringmq store` and the console cost.
mod meter;
mod reading;
mod sending;

use crate::common::timers::await_pending_timers;
use crate::common::tool::{Run, admin_command};
use crate::common::{Server, binary};
use meter::Meter;
use serde_json::json;
use std::fs::{self, File};
use std::process::Command;
use uringmq_kit::{Client, eventually, props};
use uringmq_proto::codes::request;

/// A server with the topic `T`, which has a route.
fn start(name: &str, settings: &str, queues: i32) -> (Server, Client) {
    let (server, client) = Server::start(&format!("costs-tools-{name}"), settings).with_topic("T", queues);
    server.namesrv_client().await_route("T");
    (server, client)
}

#[test]
fn commands_about_one_group_or_topic_do_not_fetch_the_other_groups() {
    let (server, mut client) = start("groups", "", 1);
    client.create_group("g");
    client.sent("T", 0, "", b"x");
    client.commit("g", "T", 0, 0);
    let meter = Meter::before(&server);
    let lines = ["updateSubGroup -g g -r 3", "getConsumerConfig -g g", "lag -t T", "consumerProgress -t T"];
    let measure = |line| (meter.command(line).run().succeeds(), meter.take().bytes);
    let among_few = lines.map(measure);
    let groups = Vec::from_iter((0..500).map(|number| json!({"groupName": format!("other-{number}")})));
    let list = json!({"groupConfigList": groups}).to_string();
    client.ok(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[], list.as_bytes());
    for (line, (printed, few_bytes)) in lines.into_iter().zip(among_few) {
        let (again, bytes) = measure(line);
        assert!(bytes < 2 * few_bytes, "{line}: {bytes} bytes against {few_bytes}");
        assert_eq!(again.lines().count(), printed.lines().count(), "{line}: {again}");
    }
    assert_eq!(meter.command("lag -t T --json").run().json()[0]["group"], "g");
    meter.command("getConsumerConfig -g absent").run().fails_with("absent");
    assert!(!client.text(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]).contains("absent"));
}

#[test]
fn a_deletion_does_not_search_the_timers_of_other_topics() {
    /// More than one request searches.
    const TIMERS: i64 = 4200;
    let (mut server, mut client) = start("timers", "flushDiskType=ASYNC_FLUSH", 1);
    client.create_topic("Plain", 1);
    client.create_group("g");
    client.send_many("T", 0, &props(&[("TIMER_DELAY_SEC", "7200")]), TIMERS as usize);
    await_pending_timers(&mut client, "T", TIMERS);
    server.restart();
    server.namesrv_client().await_route("T");
    let meter = Meter::before(&server);
    let searches = |line| {
        meter.command(line).run().succeeds();
        meter.take().with_code(request::GET_WAITING_MESSAGES).count()
    };
    // A start first recounts the timers.
    assert!(eventually(|| searches("waiting list -t Plain") == 1));
    assert_eq!(["deleteTopic -t Plain", "deleteSubGroup -g g"].map(searches), [1, 1]);
    let said = meter.command("deleteTopic -t T").run().said();
    assert!(said.contains(&format!("waiting: {TIMERS}")), "{said}");
}

#[test]
fn store_check_reads_only_the_written_part_of_a_queue() {
    const QUEUES: i32 = 100;
    let (mut server, mut client) = start("store-check", "", QUEUES);
    client.send_unconfirmed("T", "", (0..QUEUES).map(|queue| (queue, b"x".to_vec())));
    server.stop_or_kill(true);
    // The shell's counters include those of a child that has ended.
    let [check, stat] = ["check", "stat"].map(|command| -> u64 {
        let script = r#""$0" store "$1" "$2" >&2 && grep rchar /proc/$$/io"#;
        let counter = Command::new("sh").args(["-c", script, binary(), command]).arg(server.store()).run().succeeds();
        counter.split_whitespace().nth(1).unwrap().parse().unwrap()
    });
    // Both read the commit log.
    let each = check.saturating_sub(stat) / QUEUES as u64;
    assert!(each <= 64 << 10, "{each} bytes for each queue");
}

#[test]
fn huge_or_deep_files_are_refused_by_their_limits() {
    let mut server = Server::stopped("costs-tools-files", "aclEnable=true\nrocketmqHome=.");
    let [huge, deep] = ["huge", "conf/plain_acl.yml"].map(|name| server.dir.join(name));
    File::create(&huge).unwrap().set_len(100 << 20).unwrap();
    fs::create_dir(server.dir.join("conf")).unwrap();
    fs::write(&deep, format!("accounts: {}", "[".repeat(20_000))).unwrap();
    assert!(server.refusal().contains("line 1 nests more than 100 levels"));
    for (flags, file, words) in [
        ("--credentials", &huge, "larger than the limit of 16 MiB"),
        ("--tls-ca", &huge, "larger than the limit of 16 MiB"),
        ("--user u --user-password-file", &huge, "larger than the limit of 16 MiB"),
        ("--credentials", &deep, "nests more than 100 levels"),
    ] {
        admin_command(server.namesrv, &format!("topicList {flags} {}", file.display())).run().fails_with(words);
    }
}
