//! Tests what operators learn about disk space: each topic's size and oldest message, the warning before the disk is
//! full, and old dead letters. Sizes are compared with the records that a consumer gets.
use crate::common::disk::Disk;
use crate::common::findings::{await_finding, finding};
use crate::common::http::Http;
use crate::common::tool::{Run, admin, command, run_admin};
use crate::common::{Server, clock, test_dir, tiering};
use serde_json::{Value, json};
use std::process::Command;
use uringmq_kit::{Client, Message, props, until, wait_for};
use uringmq_proto::codes::request::GET_TOPIC_STATS_INFO;

/// The client timeout exceeds any step of the clock.
const SETTINGS: &str = "shards=2\nmappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\ndeleteWhen=;\n\
    deleteCommitLogFilesInterval=0\ndiskMaxUsedSpaceRatio=95\nchannelExpiredTimeout=36000000000\n\
    cleanFileForciblyEnable=auto\nmetricsExporterType=PROM";
const OUTLOOK: &str = "diskOutlook";
const DAY_S: i64 = 86_400;

fn bytes_of<'a>(messages: impl IntoIterator<Item = &'a Message>) -> u64 {
    messages.into_iter().map(|message| message.record_bytes as u64).sum()
}

/// A row's size and oldest message.
fn figures(row: &Value) -> Value {
    json!([row["diskBytes"], row["diskOldestTime"]])
}

/// Asserts that all views of topic `T` show these messages of its queues.
#[track_caller]
fn assert_shown(server: &Server, queues: &[&[Message]]) {
    let wanted_of = |queues: &[&[Message]]| {
        let messages = || queues.iter().copied().flatten();
        json!([bytes_of(messages()), messages().map(|message| message.store_timestamp_ms).min()])
    };
    let by_queue = Vec::from_iter(queues.chunks(1).map(wanted_of));
    let status = || Vec::from_iter(admin(server.namesrv, "topicStatus -t T").as_array().unwrap().iter().map(figures));
    // On a busy machine, a request can run out of time and leave the rest to the background.
    wait_for("topicStatus shows what was sent", || status() == by_queue);
    let (total, http) = (wanted_of(queues), Http::of(server));
    let top = admin(server.namesrv, "top -c 1");
    assert_eq!(figures(top["topics"].as_array().unwrap().iter().find(|row| row["topic"] == "T").unwrap()), total);
    assert_eq!(figures(&http.result("/api/topic?name=T")["total"]), total);
    assert_eq!(http.result("/api/topic-storage?name=T")[0]["size"]["bytes"], total[0]);
    assert_eq!(http.metric("uringmq_topic_disk_bytes", &[("topic", "T")]), total[0].as_f64());
    let oldest_s = http.metric("uringmq_topic_disk_oldest_timestamp_seconds", &[("topic", "T")]);
    assert_eq!(oldest_s.map(|seconds| (seconds * 1e3).round()), total[1].as_f64());
}

fn send_and_read(client: &mut Client, queue: i32, count: usize) -> Vec<Message> {
    let from = client.bounds("T", queue).1;
    client.send_many("T", queue, "", count);
    client.pull_all("T", queue, from, count)
}

fn expire_log(server: &Server) {
    server.client().create_topic("Filler", 1);
    tiering::expire_log(server);
}

#[test]
fn a_topic_shows_the_size_and_age_of_what_its_queues_hold() {
    let mut server = Server::start("usage-figures", SETTINGS);
    let mut client = server.client();
    client.create_topic_with("T", "3", "+reserve.time=24");
    server.namesrv_client().await_route("T");
    let (mut long, short) = (send_and_read(&mut client, 0, 5000), send_and_read(&mut client, 1, 3));
    assert_shown(&server, &[&long, &short, &[]]);
    assert!(!client.text(GET_TOPIC_STATS_INFO, &[("topic", "T")]).contains("usage"), "mqadmin gets nothing new");

    expire_log(&server);
    long.extend(send_and_read(&mut client, 0, 10));
    assert_shown(&server, &[&long, &short, &[]]);
    let mut client = server.restart();
    server.namesrv_client().await_route("T");
    assert_shown(&server, &[&long, &short, &[]]);

    admin(server.namesrv, "purgeTopic -t T --yes");
    let later = send_and_read(&mut client, 1, 2);
    assert_shown(&server, &[&[], &later, &[]]);
}

#[test]
fn what_only_the_tier_has_is_shown_apart() {
    let (server, mut client) = tiering::start("usage", "");
    client.create_topic("T", 1);
    server.namesrv_client().await_route("T");
    let old = send_and_read(&mut client, 0, 7);
    expire_log(&server);
    let new = send_and_read(&mut client, 0, 2);
    assert_shown(&server, &[&new]);
    let row = until("the tier's oldest message", || {
        Some(admin(server.namesrv, "topicStatus -t T")[0].take()).filter(|row| !row["tierOldestTime"].is_null())
    });
    assert_eq!((&row["tierMessages"], &row["tierOldestTime"]), (&json!(7), &json!(old[0].store_timestamp_ms)));
    assert_eq!(Http::of(&server).metric("uringmq_topic_tier_only_messages", &[("topic", "T")]), Some(7.0));
}

#[test]
fn the_store_tools_take_each_kept_message_once() {
    const LIGHT: &str = "%LMQ%light";
    let mut server = Server::start("usage-tools", &format!("{SETTINGS}\nenableLmq=true\nenableMultiDispatch=true"));
    let mut client = server.client_with_topic("T", 1);
    client.send_many("T", 0, "", 2);
    client.send_many("T", 0, &props(&[("INNER_MULTI_DISPATCH", LIGHT)]), 4);
    let mut messages = client.pull_all("T", 0, 0, 6);
    client.await_end(LIGHT, 0, 4);
    // Offset 3 is kept only for the light queue, 4 and 5 for both queues, and 0 to 2 for neither.
    client.create_group("away");
    client.commit("away", "T", 0, 4);
    client.commit("%LMQ%away", LIGHT, 0, 1);
    admin(server.namesrv, "updateTopic -t rmq_sys_AUDIT -a reserve.time=0 --yes"); // or its records are kept too
    expire_log(&server);
    messages.extend(send_and_read(&mut client, 0, 1));
    assert!(server.stop().success());

    let tool = |line: &str| command(&format!("store {line}")).arg(server.store()).run();
    let (check, stat) = (tool("check --json").json(), tool("stat --json").json());
    assert_eq!((&check["fault_count"], &check["kept_records"]), (&json!(0), &json!(5)), "{check}");
    assert_eq!((&stat["kept"]["messages"], &stat["kept"]["bytes"]), (&json!(3), &json!(bytes_of(&messages[3..6]))));
    let offsets =
        |topic: &str| ["min_offset", "max_offset", "messages"].map(|it| &stat["topics"][topic]["queues"]["0"][it]);
    assert_eq!(json!([offsets("T"), offsets(LIGHT)]), json!([[4, 7, 3], [1, 4, 3]]));
    let dumped = tool("dump --topic T").succeeds();
    let offset_of = |line| serde_json::from_str::<Value>(line).unwrap()["queueOffset"].as_i64();
    assert_eq!(Vec::from_iter(dumped.lines().filter_map(offset_of)), [4, 5, 3, 6], "{dumped}");
}

#[test]
fn an_abandoned_group_that_fills_the_disk_is_named_with_a_command_that_frees_it() {
    const GROUP: &str = "old|billing";
    let Some(disk) = Disk::mount(&test_dir("usage-disk")) else { return };
    let (server, clock) = clock::start("usage-outlook", &format!("{SETTINGS}\n{}", disk.store_setting()));
    let (http, mut client) = (Http::of(&server), server.client_with_topic("Filler", 1));
    for group in [GROUP, "other-idle", "reader"] {
        client.create_group(group);
        client.commit(group, "Filler", 0, 0);
    }
    await_finding(server.broker, OUTLOOK, "Fine");
    tiering::fill(&mut client, 8 << 20);
    let messages = client.stored_messages("Filler", 0);
    client.commit("reader", "Filler", 0, messages.len() as i64);
    clock.elapse(600).unwrap();

    await_finding(server.broker, OUTLOOK, &format!(" minutes; group {GROUP} has no members"));
    let held = [("topic", "Filler"), ("cause", "backlog"), ("consumer_group", GROUP)];
    wait_for("the size", || http.metric("uringmq_disk_held_bytes", &held) == Some(bytes_of(&messages) as f64));
    assert!(http.metric("uringmq_disk_full_in_seconds", &[]).is_some_and(|seconds| seconds < 7200.0));
    let doctor = run_admin(server.namesrv, "doctor").stdout;
    let line = doctor.lines().find(|line| line.contains("holds the most")).expect(&doctor);
    assert!(line.starts_with("warn"), "{line}");

    let commands = Vec::from_iter(line.split("(uringmq ").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0)));
    let paste = |words: &str| {
        let script = format!("\"$0\" {words} -n {}", server.namesrv);
        Command::new("sh").args(["-c", &script]).arg(&server.binary).run().succeeds();
    };
    paste(commands[0]);
    assert_eq!(client.committed(GROUP, "Filler", 0), Some(0), "the skip is a dry run");
    paste(&commands[1].replace("--dry-run", "--yes"));
    // The log is as large as before, but a short disk could now delete it.
    await_finding(server.broker, OUTLOOK, "Fine");
}

#[test]
fn a_short_disk_names_its_largest_topic_without_a_forecast() {
    let Some(disk) = Disk::mount(&test_dir("usage-short-disk")) else { return };
    let server = Server::start("usage-short", &format!("{SETTINGS}\n{}", disk.store_setting()));
    let mut client = server.client_with_topic("Filler", 1);
    tiering::fill(&mut client, 2 << 20);
    disk.fill_to(60);
    client.update_config("diskMaxUsedSpaceRatio=50");
    let text = await_finding(server.broker, OUTLOOK, "% full; topic Filler has no consumer group");
    assert!(text.starts_with("Warning") && text.contains("purgeTopic -t Filler --dry-run"), "{text}");
}

#[test]
fn old_dead_letters_are_a_finding_until_they_are_redriven() {
    const KIND: &str = "oldDeadLetters";
    let (server, clock) = clock::start("usage-letters", SETTINGS);
    let mut client = server.client_with_topic("T", 1);
    let message = send_and_read(&mut client, 0, 1).remove(0);
    for (group, stored_s) in [("old", 0), ("young", 2 * DAY_S)] {
        clock.elapse(stored_s).unwrap();
        client.create_group(group);
        client.dead_letter(&message, group);
    }
    clock.elapse(4 * DAY_S + 60).unwrap();
    let text = await_finding(server.broker, KIND, "group old has had dead letters for 4 days");
    assert!(text.contains("dlq redrive -g old") && !text.contains("other groups"), "{text}");
    server.namesrv_client().await_route("%DLQ%old");
    admin(server.namesrv, "dlq redrive -g old");
    wait_for("the finding is cleared", || finding(server.broker, KIND).is_empty());
}
