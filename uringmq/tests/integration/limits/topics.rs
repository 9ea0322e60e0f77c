//! Tests `max.age`, `max.bytes` and purges: what they drop is beyond every read, query and retry.
//!
//! Every message has the key `k`. The last two arguments of `send_back` are the delay level and the limit of retries.
use crate::common::compaction::{self, expire};
use crate::common::files::files_in;
use crate::common::lite_consumer::{self, ME};
use crate::common::tool::{admin, run_admin};
use crate::common::{Server, clock, copy_dir, keeping};
use uringmq_kit::{Client, Message, Pop, Pull, assert_remark, eventually, props, texts};
use uringmq_proto::body::stats::ConsumeStats;
use uringmq_proto::codes::{request, response};
use uringmq_proto::fastjson;
use uringmq_proto::names::lite_queue;

/// One revive queue is processed in order, so a later revival shows that the earlier ones are done.
const SETTINGS: &str =
    "brokerName=broker-a\nshards=2\nreviveQueueNum=1\ntimerPrecisionMs=100\ncleanResourceInterval=100";
const NOTHING: [&str; 0] = [];

/// Sends a message, and returns it as it is stored.
pub(crate) fn put(client: &mut Client, topic: &str, queue: i32, body: &str) -> Message {
    let sent = client.sent(topic, queue, &props(&[("KEYS", "k")]), body.as_bytes());
    client.pull_all(topic, queue, sent.queue_offset, 1).remove(0)
}

/// Returns the number of messages, and the commit log offset below which they were.
pub(crate) fn purge(client: &mut Client, topic: &str, more: &[(&str, &str)]) -> (u64, String) {
    let answer = client.ok(request::PURGE_TOPIC, &[&[("topic", topic)], more].concat(), b"");
    (answer.get("messages").unwrap().parse().unwrap(), answer.get("logOffset").unwrap().to_owned())
}

/// Drops `last` and all earlier messages of its topic.
fn purge_through(client: &mut Client, last: &Message) -> u64 {
    purge(client, &last.topic, &[("logOffset", &(last.phy_offset + 1).to_string())]).0
}

/// The bodies that a pull from the start of a queue gets.
pub(crate) fn readable(client: &mut Client, topic: &str, queue: i32) -> Vec<String> {
    let first = client.pull(&Pull::at(topic, queue, 0).now());
    let is_moved = first.code == response::PULL_OFFSET_MOVED;
    texts(&if is_moved { client.pull(&Pull::at(topic, queue, first.next).now()) } else { first }.messages)
}

pub(crate) fn by_key(client: &mut Client, topic: &str) -> Vec<String> {
    texts(&client.query(topic, "k", &[]).1)
}

fn is_viewed(client: &mut Client, message: &Message) -> bool {
    let fields = [("topic", message.topic.as_str()), ("offset", &message.phy_offset.to_string())];
    client.call(request::VIEW_MESSAGE_BY_ID, &fields, b"").code == response::SUCCESS
}

fn lag(client: &mut Client, group: &str, topic: &str) -> i64 {
    let body = client.ok(request::GET_CONSUME_STATS, &[("consumerGroup", group), ("topic", topic)], b"").body;
    let stats: ConsumeStats = fastjson::from_slice(&body).unwrap();
    stats.offset_table.values().map(|row| row.broker_offset - row.consumer_offset).sum()
}

#[test]
fn a_purge_hides_messages_from_every_read_also_after_a_kill() {
    let (mut server, mut client) = Server::start("purge-reads", SETTINGS).with_topic("T", 2);
    client.create_topic("Other", 1);
    client.create_group("g");
    client.commit("g", "T", 0, 0);
    client.commit("g", "T", 1, 0);
    put(&mut client, "Other", 0, "other");
    let old = [put(&mut client, "T", 0, "a"), put(&mut client, "T", 1, "b"), put(&mut client, "T", 0, "c")];
    let (counted, log_offset) = purge(&mut client, "T", &[("dryRun", "true")]);
    assert_eq!((counted, lag(&mut client, "g", "T")), (3, 3));
    let late = put(&mut client, "T", 0, "late");
    assert_eq!(purge(&mut client, "T", &[("logOffset", &log_offset)]).0, 3);

    for is_restarted in [false, true] {
        if is_restarted {
            client = server.kill_and_start();
        }
        assert_eq!([client.bounds("T", 0), client.bounds("T", 1)], [(2, 3), (1, 1)]);
        assert_eq!([readable(&mut client, "T", 0), by_key(&mut client, "T")], [["late"]; 2]);
        assert_eq!(client.pop(&Pop::of("T", &format!("new-{is_restarted}"))).bodies(), ["late"]);
        assert!(is_viewed(&mut client, &late) && !old.iter().any(|message| is_viewed(&mut client, message)));
        let without_topic =
            |at: i64| client.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &at.to_string())], b"").code;
        assert_eq!(
            [old[0].phy_offset, late.phy_offset].map(without_topic),
            [response::SYSTEM_ERROR, response::SUCCESS]
        );
        assert_eq!((client.search("T", 0, 0, ""), lag(&mut client, "g", "T")), (2, 1));
        let entries = [("topic", "T"), ("queueId", "0"), ("index", "1"), ("count", "1")];
        assert!(client.ok(request::QUERY_CONSUME_QUEUE, &entries, b"").body.is_empty());
        assert_eq!(by_key(&mut client, "Other"), ["other"]);
    }

    client.delete_topic("T");
    client.create_topic("T", 1);
    put(&mut client, "T", 0, "successor");
    assert_eq!(readable(&mut server.kill_and_start(), "T", 0), ["successor"]);
}

#[test]
fn retries_go_with_their_message_but_dead_letters_and_timers_stay() {
    let (server, clock) = clock::start("purge-retries", &format!("{SETTINGS}\nmessageDelayLevel=0s 10m"));
    let mut client = server.client_with_topic("T", 1);
    client.sent("T", 0, &props(&[("TIMER_DELAY_SEC", "600")]), b"timer");
    let both = [put(&mut client, "T", 0, "old"), put(&mut client, "T", 0, "new")];
    let leased = client.pop_all(&Pop { invisible_ms: 600_000, ..Pop::of("T", "leasing") }, 2);
    for popped in client.pop_all(&Pop::of("T", "popping"), 2) {
        client.change_invisible("popping", &popped, 1);
    }
    for message in &both {
        client.send_back(message, "pulling", "1", "16");
        client.send_back(message, "waiting", "2", "16");
    }
    client.commit("pulling", "T", 0, 2);
    client.commit("pulling", "%RETRY%pulling", 0, 0);
    client.dead_letter(&both[0], "dead");
    client.await_end("%RETRY%popping_T", 0, 2);
    let retries = client.pull_all("%RETRY%pulling", 0, 0, 2);

    assert_eq!(purge_through(&mut client, &both[0]), 1);
    let unread = [("pulling", "%RETRY%pulling"), ("popping", "%RETRY%popping_T")];
    assert_eq!(unread.map(|(group, topic)| client.committed(group, topic, 0)), [Some(1); 2]);
    assert_eq!(lag(&mut client, "leasing", "T"), 1);
    assert_eq!([readable(&mut client, "%RETRY%pulling", 0), by_key(&mut client, "%RETRY%pulling")], [["new"]; 2]);
    assert_eq!(readable(&mut client, "%RETRY%popping_T", 0), ["new"]);
    for dropped in [&both[0], &retries[0]] {
        client.send_back(dropped, "late", "1", "16");
        client.dead_letter(dropped, "late");
    }
    client.send_back(&both[1], "late", "1", "16");
    client.await_body("%RETRY%late", 0, 0, b"new");
    assert!(client.bounds("%RETRY%late", 0) == (0, 1) && !client.has_topic("%DLQ%late"));
    assert_eq!(client.try_change("leasing", &leased[0], 300_000, &[]).code, response::SUCCESS);

    clock.elapse(700).unwrap();
    for topic in ["%RETRY%waiting", "%RETRY%leasing_T"] {
        client.await_end(topic, 0, 1);
        assert_eq!(
            (readable(&mut client, topic, 0), client.bounds(topic, 0).1),
            (vec!["new".to_owned()], 1),
            "{topic}"
        );
    }
    client.await_body("T", 0, 2, b"timer");
    assert_eq!(readable(&mut client, "%DLQ%dead", 0), ["old"]);
    assert_eq!(purge(&mut client, "%DLQ%dead", &[]).0, 1);
    assert_eq!(readable(&mut client, "%DLQ%dead", 0), NOTHING);
}

#[test]
fn a_purge_by_time_keeps_later_messages_after_the_clock_was_set_back() {
    let (server, clock) = clock::start("purge-set-back", SETTINGS);
    let mut client = server.client_with_topic("T", 1);
    let old = put(&mut client, "T", 0, "old");
    clock.elapse(60).unwrap();
    put(&mut client, "T", 0, "new");
    let before = (old.store_timestamp_ms + 30_000).to_string();
    clock.set(-3600).unwrap();
    purge(&mut client, "T", &[("before", &before)]);
    assert_eq!(readable(&mut client, "T", 0), ["new"]);
    clock.elapse(3700).unwrap();
    purge(&mut client, "T", &[("before", &before)]);
    assert_eq!(readable(&mut client, "T", 0), ["new"], "the clock has shown that time again");
}

#[test]
fn a_dropped_message_no_longer_blocks_its_ordered_queue() {
    let (server, mut client) = Server::start("purge-ordered", SETTINGS).with_topic("T", 1);
    let ordered = |attempt| Pop { attempt, count: 1, invisible_ms: 600_000, ..Pop::of("T", "g") };
    let poison = put(&mut client, "T", 0, "poison");
    put(&mut client, "T", 0, "next");
    let stuck = client.pop(&ordered("a")).messages.remove(0);
    let mut other = server.client();
    let waiting = other.ask_pop(&ordered("b").held());
    client.await_polling("T", "g", -1, 1);
    purge_through(&mut client, &poison);
    assert_eq!(other.popped(waiting, "g").bodies(), ["next"]);
    client.acked("g", &stuck);
    assert_eq!(lag(&mut client, "g", "T"), 1);
}

#[test]
fn a_purge_reaches_the_light_queues_that_list_its_messages() {
    let server = Server::start("purge-light", &format!("{}\nshards=2", lite_consumer::SETTINGS));
    let mut client = lite_consumer::prepare(&server);
    lite_consumer::subscribe(&mut client, ME, "a,b");
    lite_consumer::send(&mut client, "a,b", 0);
    for topic in ["T", "Other"] {
        client.create_topic(topic, 1);
        client.sent(topic, 0, &props(&[("INNER_MULTI_DISPATCH", "%LMQ%both")]), topic.as_bytes());
    }
    assert_eq!(["P", "T"].map(|topic| purge(&mut client, topic, &[]).0), [2, 1]);
    assert_eq!(readable(&mut client, "%LMQ%both", 0), ["Other"]);
    assert_eq!(client.bounds(&lite_queue("P", "a"), 0), (1, 1));
    lite_consumer::send(&mut client, "a", 1);
    lite_consumer::consume(&mut client, &["a1"]);

    client.delete_topic("P");
    let mut client = lite_consumer::prepare(&server);
    lite_consumer::send(&mut client, "a", 0);
    assert_eq!(client.bounds(&lite_queue("P", "a"), 0), (0, 1));
}

#[test]
fn max_bytes_drops_the_oldest_of_all_queues_and_no_more() {
    let (mut server, mut client) = Server::start("limit-bytes", SETTINGS).with_topic("T", 3);
    let all = Vec::from_iter([0, 0, 1, 2, 0, 1, 1].map(|queue| put(&mut client, "T", queue, "body")));
    let firsts = |client: &mut Client| [0, 1, 2].map(|queue| client.bounds("T", queue).0);
    client.create_topic_with("T", "3", &format!("+max.bytes={}", 4 * all[0].record_bytes));
    assert!(eventually(|| firsts(&mut client) == [2, 1, 0]), "{:?}", firsts(&mut client));

    let mut client = server.kill_and_start();
    put(&mut client, "T", 0, "body");
    assert!(eventually(|| firsts(&mut client) == [2, 1, 1]), "{:?}", firsts(&mut client));
    client.create_topic_with("T", "3", "-max.bytes");
    assert_eq!(by_key(&mut client, "T").len(), 4);
}

/// The interval is an hour, so only a change of the attribute can drop anything.
#[test]
fn a_changed_max_age_applies_at_once_and_overrules_reserve_time() {
    let (server, clock) = clock::start("limit-age", "shards=2\ncleanResourceInterval=3600000");
    let mut client = server.client();
    client.create_topic_with("T", "2", "+reserve.time=365d,+max.age=7d");
    put(&mut client, "T", 0, "old");
    put(&mut client, "T", 1, "old");
    clock.elapse(100).unwrap();
    put(&mut client, "T", 1, "young");
    client.create_topic_with("T", "2", "+max.age=90s");
    assert!(eventually(|| by_key(&mut client, "T") == ["young"]));
    assert!(eventually(|| [client.bounds("T", 0), client.bounds("T", 1)] == [(1, 1), (1, 2)]));
}

#[test]
fn kept_messages_are_found_by_offset_id_and_named_by_a_query_until_they_are_purged() {
    let server = Server::start("purge-kept", compaction::SETTINGS);
    let mut client = server.client_with_topic("Filler", 1);
    client.create_topic_with("T", "1", "+reserve.time=365d");
    let kept = [put(&mut client, "T", 0, "first"), put(&mut client, "T", 0, "second")];
    expire(&mut client, &server.store());
    server.namesrv_client().await_route("T");
    let query = [("topic", "T"), ("key", "k"), ("maxNum", "9"), ("beginTimestamp", "0"), ("endTimestamp", "9")];
    let remark = |client: &mut Client| client.call(request::QUERY_MESSAGE, &query, b"").remark.unwrap();
    assert!(eventually(|| remark(&mut client).contains("uringmq admin find")));
    assert!(run_admin(server.namesrv, "queryMsgByKey -t T -k k").said().contains("too old for its key index"));
    assert!(run_admin(server.namesrv, "find -t T -k k").succeeds().contains("second"));
    assert!(is_viewed(&mut client, &kept[0]));

    assert_eq!(purge_through(&mut client, &kept[0]), 1);
    assert_eq!(kept.each_ref().map(|message| is_viewed(&mut client, message)), [false, true]);
    client.send_back(&kept[0], "g", "1", "16");
    assert_eq!(purge(&mut client, "T", &[]).0, 1);
    assert!(!remark(&mut client).contains("uringmq admin find"));
}

#[test]
fn the_count_of_a_compaction_topic_leaves_out_what_was_compacted() {
    let server = Server::start("purge-compacted", compaction::SETTINGS);
    let mut client = server.client();
    compaction::create(&mut client, "1");
    compaction::put_some(&mut client);
    expire(&mut client, &server.store());
    assert!(eventually(|| readable(&mut client, "State", 0).len() == 3));
    assert_eq!(purge(&mut client, "State", &[]).0, 3);
    assert_eq!(readable(&mut client, "State", 0), NOTHING);
}

/// A power cut can leave a table that is newer than the commit log.
#[test]
fn floors_beyond_the_end_of_the_log_hide_no_new_message() {
    let (mut server, mut client) = Server::start("purge-lost-tail", SETTINGS).with_topic("T", 1);
    put(&mut client, "T", 0, "dropped");
    server.stop();
    let earlier = server.store().with_extension("earlier");
    copy_dir(&server.store(), &earlier);
    let mut client = server.resume();
    client.send_many("T", 0, "", 5);
    assert_eq!(purge(&mut client, "T", &[]).0, 6);
    server.stop();
    for file in files_in(&server.store().join("config")) {
        let name = file.file_name().unwrap();
        if name.to_string_lossy().starts_with("generations") {
            std::fs::copy(&file, earlier.join("config").join(name)).unwrap();
        }
    }
    std::fs::remove_dir_all(server.store()).unwrap();
    std::fs::rename(earlier, server.store()).unwrap();

    let mut client = server.resume();
    assert_eq!(client.bounds("T", 0), (1, 1));
    for _ in 0..9 {
        put(&mut client, "T", 0, "new");
    }
    assert_eq!(by_key(&mut server.kill_and_start(), "T"), ["new"; 9]);
}

/// The messages have expired and the inventory is lost too, so only the floor shows where the queue has got to.
#[test]
fn a_queue_whose_files_are_lost_or_outdated_continues_at_its_floor() {
    let (mut server, mut client) = Server::start("purge-lost-queue", keeping::SETTINGS).with_topic("T", 2);
    client.create_topic("Filler", 1);
    let (queues, earlier) = (server.store().join("consumequeue/T"), server.dir.join("earlier"));
    client.send_many("T", 1, "", 2);
    server.stop();
    copy_dir(&queues.join("1"), &earlier);
    let mut client = server.resume();
    client.send_many("T", 0, "", 5);
    client.send_many("T", 1, "", 3);
    assert_eq!(purge(&mut client, "T", &[]).0, 10);
    keeping::expire(&mut client);
    server.kill();
    std::fs::remove_dir_all(server.store().join("queuesums")).unwrap();
    std::fs::remove_dir_all(queues.join("0")).unwrap();
    copy_dir(&earlier, &queues.join("1"));

    let mut client = server.resume();
    server.await_log("the queues continue after their dropped messages");
    assert_eq!([0, 1].map(|queue| put(&mut client, "T", queue, "new").queue_offset), [5, 5]);
    let mut client = server.kill_and_start();
    assert_eq!([0, 1].map(|queue| client.bounds("T", queue)), [(5, 6); 2]);
    assert_eq!([0, 1].map(|queue| readable(&mut client, "T", queue)), [["new"]; 2]);
}

#[test]
fn purge_topic_drops_only_what_is_confirmed() {
    let (server, clock) = clock::start("purge-command", SETTINGS);
    let mut client = server.client_with_topic("T", 2);
    server.namesrv_client().await_route("T");
    put(&mut client, "T", 0, "a");
    put(&mut client, "T", 1, "b");
    clock.elapse(1).unwrap();
    let before = put(&mut client, "T", 0, "c").store_timestamp_ms;
    let count = |flags: &str| admin(server.namesrv, &format!("purgeTopic -t T {flags}"))[0]["messages"].clone();
    assert_eq!([count("--dry-run"), count("--dry-run --yes"), count("--dry-run --before 1d")], [3, 3, 0]);
    run_admin(server.namesrv, "purgeTopic -t T").fails_with("--yes confirms it");
    assert_eq!(by_key(&mut client, "T"), ["a", "b", "c"]);
    assert_eq!(count(&format!("--before {before} --yes")), 2);
    assert_eq!(by_key(&mut client, "T"), ["c"]);
    assert_eq!([count("--yes"), count("--yes")], [1, 0]);

    for (topic, code, words) in [
        ("SCHEDULE_TOPIC_XXXX", response::INVALID_PARAMETER, "system topic"),
        ("DefaultCluster", response::INVALID_PARAMETER, "system topic"),
        ("%LMQ%a", response::INVALID_PARAMETER, "light queue"),
        ("Unknown", response::TOPIC_NOT_EXIST, "Unknown"),
    ] {
        assert_remark(&client.call(request::PURGE_TOPIC, &[("topic", topic)], b""), code, words);
    }
}
