//! Deleted topics and groups leave no rows in files, metrics or memory.
use crate::common::files::{edit_json, read_json};
use crate::common::http::{Http, PROM};
use crate::common::{Pair, Process, Server};
use serde_json::{Value, json};
use uringmq_kit::{Client, Pull, props, texts, wait_for};
use uringmq_proto::codes::request;

fn rows(broker: &Process, table: &str) -> usize {
    Http::of(broker).metric("uringmq_table_rows", &[("table", table)]).expect(table) as usize
}

fn samples_of(broker: &Process, group: &str) -> usize {
    Http::of(broker).get("/metrics").1.matches(&format!("consumer_group=\"{group}\"")).count()
}

/// Pulls a topic's first message.
fn read(client: &mut Client, group: &str, topic: &str) {
    assert!(!client.pull(&Pull { group, ..Pull::at(topic, 0, 0) }).messages.is_empty());
}

/// Creates a topic and a group that has consumed from it. Both are called `name`.
fn use_name(client: &mut Client, name: &str) {
    client.create_topic(name, 2);
    client.create_group(name);
    client.sent(name, 0, "", b"first");
    client.sent(name, 1, "", b"second");
    read(client, name, name);
    client.commit(name, name, 0, 1);
}

fn delete_name(client: &mut Client, name: &str) {
    client.delete_topic(name);
    client.delete_group(name);
}

fn timer_topics(table: &Value) -> Vec<String> {
    table["timingCount"].as_object().expect("a table").keys().cloned().collect()
}

/// Creates a topic with a timer that waits for an hour.
fn add_timer(client: &mut Client, topic: &str) {
    client.create_topic(topic, 1);
    client.sent(topic, 0, &props(&[("TIMER_DELAY_SEC", "3600")]), b"later");
    wait_for("the timer's row", || client.json(request::GET_TIMER_METRICS, &[])["timingCount"][topic]["count"] == 1);
}

#[test]
fn a_topics_timer_count_goes_with_it() {
    let mut server = Server::start("aged-timer-rows", "");
    let mut client = server.client();
    add_timer(&mut client, "Gone");
    add_timer(&mut client, "Kept");
    client.delete_topic("Gone");
    assert_eq!(timer_topics(&client.json(request::GET_TIMER_METRICS, &[])), ["Kept"]);
    server.stop();
    assert_eq!(timer_topics(&read_json(&server.table("timermetrics"))), ["Kept"]);
}

#[test]
fn timer_counts_of_topics_that_were_deleted_long_ago_are_dropped() {
    let mut server = Server::start("aged-old-timer-rows", "");
    add_timer(&mut server.client(), "Kept");
    server.stop();
    let file = server.table("timermetrics");
    edit_json(&file, |table| table["timingCount"]["Old"] = json!({"count": 0, "timeStamp": 1}));
    server.resume();
    server.stop();
    assert_eq!(timer_topics(&read_json(&file)), ["Kept"]);
}

#[test]
fn a_groups_series_go_with_it() {
    let (server, mut client) = Server::start("aged-series", PROM).with_topic("T", 1);
    client.sent("T", 0, "", b"body");
    for group in ["gone", "kept"] {
        client.create_group(group);
        read(&mut client, group, "T");
        client.commit(group, "T", 0, 1);
    }
    let samples = samples_of(&server, "gone");
    assert!(samples > 0);
    client.delete_group("gone");
    assert_eq!((samples_of(&server, "gone"), samples_of(&server, "kept")), (0, samples));
}

#[test]
fn a_deleted_group_that_never_committed_leaves_no_offset_row() {
    let (server, mut client) = Server::start("aged-pull-rows", PROM).with_topic("T", 1);
    client.sent("T", 0, "", b"body");
    client.create_group("gone");
    read(&mut client, "gone", "T");
    let before = rows(&server, "consumer_offsets");
    client.delete_group("gone");
    assert_eq!(rows(&server, "consumer_offsets"), before - 1);
}

#[test]
fn the_writer_forgets_only_deleted_queues() {
    let mut server = Server::stopped("aged-next-offsets", &format!("{PROM}shards=2"));
    let clock = server.use_clock();
    let mut client = server.resume();
    use_name(&mut client, "Kept");
    use_name(&mut client, "Again");
    let before = rows(&server, "next_offsets");
    for _ in 0..5 {
        delete_name(&mut client, "Again");
        use_name(&mut client, "Again");
    }
    assert!(rows(&server, "next_offsets") > before, "late sends still continue the deleted queues");
    clock.elapse(61).unwrap();
    for topic in ["Kept", "Again"] {
        assert_eq!(server.client().sent(topic, 0, "", b"next").queue_offset, 1);
    }
    assert_eq!(rows(&server, "next_offsets"), before);
}

#[test]
fn the_tables_of_both_replicas_return_to_their_size() {
    let pair = Pair::start("aged-table-rows", &format!("{PROM}shards=2"), "");
    let mut master = pair.master.client();
    let mut slave = pair.slave.client();
    let mut use_at_both = |name: &str| {
        use_name(&mut master, name);
        wait_for("the slave's offset", || slave.stored_offset(name, name, 0) == Some(1));
        read(&mut slave, name, name);
    };
    let sizes = |broker: &Process| ["topics", "series", "consumer_offsets", "offset_groups"].map(|it| rows(broker, it));
    use_at_both("Kept");
    let before = [&pair.master, &pair.slave].map(|broker| (broker, sizes(broker)));
    let names = ["A", "B", "C", "D", "E"];
    names.into_iter().for_each(use_at_both);
    for (broker, before) in before {
        assert_eq!(sizes(broker)[0], before[0] + names.len());
    }
    for name in names {
        delete_name(&mut master, name);
    }
    for (broker, before) in before {
        wait_for("the earlier sizes", || sizes(broker) == before);
    }
}

/// The slave gets the new messages before it applies the deletion, so it builds their entries with the old id.
#[test]
fn a_slave_keeps_a_recreated_topic_when_it_releases_ids() {
    let mut pair = Pair::start("aged-released-ids", &format!("{PROM}shards=4"), "");
    let mut master = pair.master.client();
    use_name(&mut master, "Again");
    use_name(&mut master, "Gone");
    wait_for("the slave's offset", || pair.slave.client().stored_offset("Gone", "Gone", 0) == Some(1));
    let before = rows(&pair.slave, "topics");
    pair.slave.stop();
    master.delete_topic("Again");
    master.delete_topic("Gone");
    master.create_topic("Again", 1);
    master.sent("Again", 0, "", b"new");
    pair.slave.start();
    wait_for("the release of one id", || rows(&pair.slave, "topics") == before - 1);
    master.create_topic("Gone", 1);
    master.sent("Gone", 0, "", b"new");
    let mut slave = pair.slave.client();
    wait_for("the recreated topic", || slave.has_topic("Gone"));
    for topic in ["Again", "Gone"] {
        slave.await_end(topic, 0, 1);
        assert_eq!(texts(&slave.stored_messages(topic, 0)), ["new"]);
    }
}

#[test]
fn a_slave_drops_the_filters_of_a_deleted_group() {
    let mut pair = Pair::start_master("aged-filters", "enablePropertyFilter=true", "");
    let clock = pair.slave.use_clock();
    pair.slave.start();
    let mut master = pair.master.client();
    use_name(&mut master, "Gone");
    let mut consumer = pair.slave.client();
    wait_for("the slave's offset", || consumer.stored_offset("Gone", "Gone", 0) == Some(1));
    consumer.heartbeat("Gone", "Gone", ("SQL92", "a > 1"), "CONSUME_FROM_FIRST_OFFSET");
    pair.slave.await_saved("consumerFilter.json", "a > 1");
    drop(consumer);
    master.delete_group("Gone");
    wait_for("the deletion", || {
        !pair.slave.client().text(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]).contains("Gone")
    });
    clock.elapse(10).unwrap();
    let saved = || std::fs::read_to_string(pair.slave.table("consumerFilter.json"));
    wait_for("the filter's removal", || saved().is_ok_and(|text| !text.contains("Gone")));
}
