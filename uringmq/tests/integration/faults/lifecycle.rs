//! Deletions and offset resets reach all state, and survive a kill.
//!
//! The last two arguments of `send_back` are the delay level and the limit of retries. `reset_offsets` takes a time: 0
//! is the start of each queue, and -1 its end.
use crate::common::{Pair, Server};
use uringmq_kit::{Client, Message, Pull, eventually, props, send_ext};
use uringmq_proto::codes::{request, response};

/// No periodic save runs in the first 10 s, so only state that a request persisted before its response survives a kill.
pub(crate) const SETTINGS: &str = "shards=4\nflushConsumerOffsetInterval=3600000";

fn has_topic(client: &mut Client, topic: &str) -> bool {
    client.call(request::GET_TOPIC_CONFIG, &[("topic", topic)], b"").code != response::TOPIC_NOT_EXIST
}

fn send_keyed(client: &mut Client, key: &str) -> Message {
    let sent = client.sent("T", 0, &props(&[("KEYS", key), ("UNIQ_KEY", &format!("id-{key}"))]), b"x");
    let message = client.pull(&Pull::at("T", 0, sent.queue_offset)).messages.remove(0);
    assert!(eventually(|| found(client, &message) == [true; 3]));
    message
}

/// Whether the message is found by key, by unique key and by commit log offset.
fn found(client: &mut Client, message: &Message) -> [bool; 3] {
    let codes = [
        client.query("T", message.prop("KEYS").unwrap(), &[]).0,
        client.query("T", message.prop("UNIQ_KEY").unwrap(), &[("_UNIQUE_KEY_QUERY", "true")]).0,
        client
            .call(request::VIEW_MESSAGE_BY_ID, &[("topic", "T"), ("offset", &message.phy_offset.to_string())], b"")
            .code,
    ];
    codes.map(|code| code == response::SUCCESS)
}

#[test]
fn queries_find_no_message_of_a_deleted_topic() {
    let mut server = Server::start("lifecycle-query-deleted", SETTINGS);
    let mut client = server.client();
    let old = send_keyed(&mut client, "old");
    client.delete_topic("T");
    assert_eq!(found(&mut client, &old), [false; 3]);
    // Neither a 4.9 client nor a replica names the topic. A replica compares logs, and needs every record.
    let mut replica = server.client();
    replica.ok(request::GET_GROUP_IDENTITY, &[], b"");
    let codes = [&mut client, &mut replica]
        .map(|peer| peer.call(request::VIEW_MESSAGE_BY_ID, &[("offset", &old.phy_offset.to_string())], b"").code);
    assert_eq!(codes, [response::SYSTEM_ERROR, response::SUCCESS]);
    let new = send_keyed(&mut client, "new");
    let check = |mut client: Client| {
        assert_eq!([&old, &new].map(|message| found(&mut client, message)), [[false; 3], [true; 3]]);
    };
    check(client);
    check(server.kill_and_start());
    // Simulate a store without generations, which has only `deletedTopics.json`.
    server.kill();
    std::fs::remove_file(server.table("generations.json")).unwrap();
    let _ = std::fs::remove_file(server.table("generations.json.bak"));
    server.settings.push_str("\nreplicateState=false");
    server.start_stopped();
    check(server.client());
}

#[test]
fn queries_find_no_expired_message() {
    let settings = "mappedFileSizeCommitLog=1048576\ncommitLogBytesMax=3145728\ncleanResourceInterval=100";
    let server = Server::start("lifecycle-query-expired", settings);
    let mut client = server.client();
    let old = send_keyed(&mut client, "old");
    (0..12).for_each(|_| drop(client.sent("Other", 0, "", &vec![7; 400_000])));
    let new = send_keyed(&mut client, "new");
    assert!(eventually(|| client.bounds("T", 0).0 == 1));
    assert_eq!([&old, &new].map(|message| found(&mut client, message)), [[false; 3], [true; 3]]);
}

#[test]
fn a_slave_learns_of_a_deletion_that_it_missed() {
    let mut pair = Pair::start_master("lifecycle-slave", "slaveTablesPeriodMs=100", "");
    let mut client = pair.master.client();
    let old = send_keyed(&mut client, "old");
    pair.slave.start();
    assert!(eventually(|| found(&mut pair.slave.client(), &old) == [true; 3]));
    pair.slave.kill();
    client.delete_topic("T");
    let new = send_keyed(&mut client, "new");
    pair.slave.start();
    let mut client = pair.slave.client();
    assert!(eventually(|| [&old, &new].map(|message| found(&mut client, message)) == [[false; 3], [true; 3]]));
}

#[test]
fn modes_locks_and_filters_are_deleted_with_their_topic_or_group() {
    let mut server = Server::start("lifecycle-tables", &format!("{SETTINGS}\nenablePropertyFilter=true"));
    let mut client = server.client();
    let pairs = [("Gone", "first"), ("Kept", "second"), ("Kept", "third")];
    let lock = |client: &mut Client, who: &str, (topic, group): (&str, &str)| {
        let queue = format!(r#"{{"topic":"{topic}","brokerName":"broker-a","queueId":0}}"#);
        let body = format!(r#"{{"clientId":"{who}","consumerGroup":"{group}","mqSet":[{queue}]}}"#);
        String::from_utf8_lossy(&client.ok(request::LOCK_BATCH_MQ, &[], body.as_bytes()).body).contains(topic)
    };
    for (topic, group) in pairs {
        client.create_topic(topic, 1);
        client.heartbeat(group, topic, ("SQL92", "a > 1"), "CONSUME_FROM_LAST_OFFSET");
        client.ok(
            request::SET_MESSAGE_REQUEST_MODE,
            &[],
            format!(r#"{{"topic":"{topic}","consumerGroup":"{group}","mode":"POP"}}"#).as_bytes(),
        );
        assert!(lock(&mut client, "old", (topic, group)));
    }
    let named_in = |text: Vec<u8>| pairs.map(|(_, group)| String::from_utf8_lossy(&text).contains(group));
    let path = server.table("consumerFilter.json");
    let filters = || named_in(std::fs::read(&path).unwrap_or_default());
    assert!(eventually(|| filters() == [true; 3]));
    client.delete_topic("Gone");
    client.delete_group("second");
    assert_eq!(pairs.map(|pair| lock(&mut client, "new", pair)), [true, true, false]);
    assert_eq!(
        named_in(server.kill_and_start().ok(request::GET_ALL_MESSAGE_REQUEST_MODE, &[], b"").body),
        [false, false, true]
    );
    assert!(eventually(|| filters() == [false, false, true]));
}

/// A POP retry topic is named `%RETRY%GROUP_TOPIC` or `%RETRY%GROUP+TOPIC`, and that of a pulling group `%RETRY%GROUP`.
/// So `%RETRY%shop_eu_orders` can belong to the group `shop` on `eu_orders`, to `shop_eu` on `orders`, or to
/// `shop_eu_orders`.
#[test]
fn a_retry_topic_is_deleted_with_its_last_possible_owner() {
    let mut server = Server::start("lifecycle-retry-topics", SETTINGS);
    let mut client = server.client();
    let shared = "%RETRY%shop_eu_orders";
    let topics = [shared, "%RETRY%shop+eu_orders", "%RETRY%shop", "%RETRY%shop_eu", "%DLQ%shop"];
    topics.iter().chain(&["eu_orders", "orders", "eu"]).for_each(|topic| client.create_topic(topic, 1));
    for (group, topic) in [("shop", "eu_orders"), ("shop_eu", "orders")] {
        client.create_group(group);
        assert_eq!(
            [topic, shared].map(|topic| client.commit(group, topic, 0, 0).code),
            [response::SUCCESS, response::SUCCESS]
        );
    }
    // This send creates the group that would pull the topic.
    client.sent(shared, 0, "", b"retry");
    client.delete_group("shop_eu_orders");
    // Deletes a topic or a group and kills the broker. Returns which `topics` remain, and both groups' offsets in the
    // shared one.
    let mut after = |code, field, name| {
        server.client().ok(code, &[(field, name)], b"");
        let mut client = server.kill_and_start();
        let offsets = ["shop", "shop_eu"].map(|group| client.stored_offset(group, shared, 0));
        (topics.map(|topic| has_topic(&mut client, topic)), offsets)
    };
    assert_eq!(
        after(request::DELETE_TOPIC_IN_BROKER, "topic", "eu_orders"),
        ([true, false, true, true, true], [Some(1), Some(0)])
    );
    assert_eq!(
        after(request::DELETE_SUBSCRIPTIONGROUP, "groupName", "shop"),
        ([true, false, false, true, true], [Some(1), Some(0)])
    );
    assert_eq!(
        after(request::DELETE_SUBSCRIPTIONGROUP, "groupName", "shop_eu"),
        ([false, false, false, false, true], [None, None])
    );
}

#[test]
fn a_recreated_pull_group_gets_no_old_retry() {
    let server = Server::start("lifecycle-pull-retries", &format!("{SETTINGS}\nmessageDelayLevel=1s"));
    let mut client = server.client();
    let [arrived, waiting, new] = ["arrived", "waiting", "new"].map(|key| send_keyed(&mut client, key));
    client.send_back(&arrived, "g", "1", "16");
    assert!(eventually(|| client.bounds("%RETRY%g", 0).1 == 1));
    client.send_back(&waiting, "g", "1", "16");
    client.delete_group("g");
    client.send_back(&new, "g", "1", "16");
    assert!(eventually(|| client.bounds("%RETRY%g", 0).1 > 0));
    assert_eq!(client.pull(&Pull::at("%RETRY%g", 0, 0)).messages[0].prop("KEYS"), Some("new"));
}

#[test]
fn a_reset_outlasts_a_kill_and_a_consumer_that_keeps_running() {
    let mut server = Server::start("lifecycle-pending-reset", SETTINGS);
    let mut client = server.client();
    client.send_many("T", 0, "", 5);
    client.create_group("g");
    assert_eq!(client.commit("g", "T", 0, 5).code, response::SUCCESS);
    client.reset_offsets("g", "T", 0);
    let mut client = server.kill_and_start();
    // The consumer commits its old offset, which is ignored until a pull has told it of the reset.
    assert_eq!((client.commit("g", "T", 0, 5).code, client.stored_offset("g", "T", 0)), (response::SUCCESS, Some(0)));
    let pull = Pull { group: "g", ..Pull::at("T", 0, 5).now() };
    let pulled = client.pull(&pull);
    assert_eq!((pulled.code, pulled.next), (response::PULL_OFFSET_MOVED, 0));
    assert_eq!(server.restart().pull(&Pull { offset: 0, ..pull }).messages.len(), 5, "a reset is taken once");
}

#[test]
fn cloned_offsets_outlast_a_kill() {
    let mut server = Server::start("lifecycle-clone", SETTINGS);
    let mut client = server.client();
    client.send_many("T", 0, "", 5);
    client.create_group("g");
    assert_eq!(client.commit("g", "T", 0, 3).code, response::SUCCESS);
    client.ok(request::CLONE_GROUP_OFFSET, &[("srcGroup", "g"), ("destGroup", "h"), ("offline", "true")], b"");
    assert_eq!(server.kill_and_start().stored_offset("h", "T", 0), Some(3));
}

#[test]
fn removing_queues_with_unconsumed_messages_warns_and_a_skip_reaches_them() {
    let (server, mut client) = Server::start("lifecycle-shrink", SETTINGS).with_topic("T", 4);
    (0..4).for_each(|queue| client.send_many("T", queue, "", 5));
    for (group, queue, offset) in [("current", 2, 5), ("current", 3, 5), ("late", 2, 3)] {
        client.create_group(group);
        assert_eq!(client.commit(group, "T", queue, offset).code, response::SUCCESS);
    }
    client.create_topic("T", 2);
    let warning = "removed queues have unconsumed messages";
    // The group has 2 messages left in queue 2, and all 5 in queue 3.
    server.await_log("topic=T group=late messages=7");
    assert_eq!(server.log().matches(warning).count(), 1);
    client.reset_offsets("late", "T", -1);
    assert_eq!([2, 3].map(|queue| client.stored_offset("late", "T", queue)), [Some(5); 2]);
}

#[test]
fn a_dead_letter_sent_to_the_retry_topic_outlasts_a_kill() {
    let mut server = Server::start("lifecycle-dead-letter", SETTINGS);
    // 17 earlier attempts exceed the default limit of 16 retries.
    server.client().ok(request::SEND_MESSAGE_V2, &send_ext("%RETRY%g", "0", "", "17"), b"tried too often");
    assert_eq!(server.kill_and_start().bounds("%DLQ%g", 0), (0, 1));
}
