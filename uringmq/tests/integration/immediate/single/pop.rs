//! Tests runtime changes of the keys for POP consumption.
use super::{HOUR_MS, Key, SETTINGS, TOPIC, end_of, fill, start, topic_exists};
use crate::common::clock;
use serde_json::json;
use uringmq_kit::{Client, Pop, eventually, props};
use uringmq_proto::body::pop::{MessageRequestMode, QueryAssignmentResponse};
use uringmq_proto::codes::request::QUERY_ASSIGNMENT;
use uringmq_proto::codes::response;
use uringmq_proto::{fastjson, names};

probes! { BROKER:
    retry_probability => "popFromRetryProbability",
    retry_probability_for_priority => "popFromRetryProbabilityForPriority",
    priority_order => "priorityOrderAsc",
    separate_retry_queues => "useSeparateRetryQueue",
    default_request_mode => "defaultMessageRequestMode",
    default_pop_share => "defaultPopShareQueueNum",
    read_retry_topic_v1 => "retrieveMessageFromPopRetryTopicV1",
    write_retry_topic_v2 => "enableRetryTopicV2",
    actual_retry_topic => "popResponseReturnActualRetryTopic",
    initial_offset => "initPopOffsetByCheckMsgInMem",
    waiting_in_total => "maxPopPollingSize",
    waiting_per_queue => "popPollingSize",
    limit_in_flight => "enablePopMessageThreshold",
    in_flight_limit => "popInflightMessageThreshold",
    revive_for_absent_groups => "popReviveSkipIfGroupAbsent",
}

const PRIORITY_TOPIC: &str = "Ranked";
/// The retry topic of `TOPIC` for the group "g".
const RETRY_TOPIC: &str = "%RETRY%g_Probed";
const NOTHING: i32 = response::POLLING_TIMEOUT;

/// A pop whose messages stay invisible until the probe ends.
fn pop_of<'a>(topic: &'a str, group: &'a str, count: i32) -> Pop<'a> {
    Pop { count, invisible_ms: HOUR_MS, ..Pop::of(topic, group) }
}

/// The bodies that three pops of one message each return.
fn next_three(client: &mut Client, topic: &str) -> Vec<String> {
    (0..3).flat_map(|_| client.pop(&pop_of(topic, "g", 1)).bodies()).collect()
}

fn fill_priority(client: &mut Client, priority: &str, body: &str) {
    fill(client, PRIORITY_TOPIC, &props(&[("_SYS_MSG_PRIORITY_", priority)]), body, 6);
}

/// Asserts that raising the key from 0 to 100 makes pops read the retry topic first. `topic` must hold six messages
/// with the body "new".
fn retries_come_first(key: &Key, client: &mut Client, topic: &str) {
    fill(client, &format!("%RETRY%g_{topic}"), "", "retried", 6);
    assert_eq!(next_three(client, topic), ["new"; 3]);
    key.set(client, "100");
    assert_eq!(next_three(client, topic), ["retried"; 3]);
}

fn retry_probability(key: &Key) {
    let (_server, mut client) = start(key, "popFromRetryProbability=0");
    fill(&mut client, TOPIC, "", "new", 6);
    retries_come_first(key, &mut client, TOPIC);
}

fn retry_probability_for_priority(key: &Key) {
    let (_server, mut client) = start(key, "popFromRetryProbabilityForPriority=0");
    client.create_topic_with(PRIORITY_TOPIC, "2", "+message.type=PRIORITY");
    fill_priority(&mut client, "1", "new");
    retries_come_first(key, &mut client, PRIORITY_TOPIC);
}

fn priority_order(key: &Key) {
    let (_server, mut client) = start(key, "priorityOrderAsc=true");
    client.create_topic_with(PRIORITY_TOPIC, "2", "+message.type=PRIORITY");
    fill_priority(&mut client, "0", "low");
    fill_priority(&mut client, "1", "high");
    assert_eq!(next_three(&mut client, PRIORITY_TOPIC), ["high"; 3]);
    key.set(&mut client, "false");
    assert_eq!(next_three(&mut client, PRIORITY_TOPIC), ["low"; 3]);
}

fn read_retry_topic_v1(key: &Key) {
    let (_server, mut client) = start(key, "retrieveMessageFromPopRetryTopicV1=false\nenableRetryTopicV2=true");
    fill(&mut client, RETRY_TOPIC, "", "retried", 1);
    let pop = pop_of(TOPIC, "g", 1);
    assert_eq!(client.pop(&pop).code, NOTHING);
    key.set(&mut client, "true");
    assert_eq!(client.pop(&pop).bodies(), ["retried"]);
}

fn write_retry_topic_v2(key: &Key) {
    let (_server, mut client) = start(key, "enableRetryTopicV2=false\ntimerPrecisionMs=100");
    fill(&mut client, TOPIC, "", "unacknowledged", 1);
    let retry_topic = |client: &mut Client, group: &str| {
        assert_eq!(client.pop(&Pop { invisible_ms: 100, ..Pop::of(TOPIC, group) }).code, response::SUCCESS);
        client.pop_all(&pop_of(TOPIC, group, 1), 1).remove(0).topic
    };
    assert_eq!(retry_topic(&mut client, "before"), "%RETRY%before_Probed");
    key.set(&mut client, "true");
    assert_eq!(retry_topic(&mut client, "after"), "%RETRY%after+Probed");
}

fn actual_retry_topic(key: &Key) {
    let (_server, mut client) = start(key, "popResponseReturnActualRetryTopic=false");
    fill(&mut client, RETRY_TOPIC, "", "retried", 2);
    let next_topic = |client: &mut Client| client.pop(&pop_of(TOPIC, "g", 1)).messages.remove(0).message.topic;
    assert_eq!(next_topic(&mut client), TOPIC);
    key.set(&mut client, "true");
    assert_eq!(next_topic(&mut client), RETRY_TOPIC);
}

fn initial_offset(key: &Key) {
    let (_server, mut client) = start(key, "initPopOffsetByCheckMsgInMem=true");
    fill(&mut client, TOPIC, "", "stored", 3);
    let from_last = |group| Pop { init_mode: 1, ..pop_of(TOPIC, group, 32) };
    assert_eq!(client.pop(&from_last("before")).messages.len(), 3);
    key.set(&mut client, "false");
    assert_eq!(client.pop(&from_last("after")).messages.len(), 1);
}

/// `settings` must allow one held pop, and setting the key to `limit` must allow two. The limits are per shard, so the
/// server has one shard.
fn limits_waiting_pops(key: &Key, settings: &str, limit: &str) {
    let (server, mut client) = start(key, &format!("shards=1\n{settings}"));
    let mut waiter = server.client();
    let pop = Pop { poll_ms: HOUR_MS, ..Pop::of(TOPIC, "g") };
    waiter.ask_pop(&pop);
    client.await_polling(TOPIC, "g", -1, 1);
    assert_eq!(client.pop(&pop).code, response::POLLING_FULL);
    key.set(&mut client, limit);
    waiter.ask_pop(&pop);
    client.await_polling(TOPIC, "g", -1, 2);
}

fn waiting_in_total(key: &Key) {
    limits_waiting_pops(key, "maxPopPollingSize=1", "2");
}

/// A pop is rejected when more than `popPollingSize` pops already wait.
fn waiting_per_queue(key: &Key) {
    limits_waiting_pops(key, "popPollingSize=0", "1");
}

/// The response code of a pop by a new group that has two messages in flight.
fn pop_with_two_in_flight(client: &mut Client, group: &str) -> i32 {
    let pop = pop_of(TOPIC, group, 2);
    assert_eq!(client.pop(&pop).messages.len(), 2);
    client.pop(&pop).code
}

fn limit_in_flight(key: &Key) {
    let (_server, mut client) = start(key, "enablePopMessageThreshold=false\npopInflightMessageThreshold=1");
    fill(&mut client, TOPIC, "", "stored", 3);
    assert_eq!(pop_with_two_in_flight(&mut client, "before"), response::SUCCESS);
    key.set(&mut client, "true");
    assert_eq!(pop_with_two_in_flight(&mut client, "after"), NOTHING);
}

fn in_flight_limit(key: &Key) {
    let (_server, mut client) = start(key, "enablePopMessageThreshold=true\npopInflightMessageThreshold=2");
    fill(&mut client, TOPIC, "", "stored", 3);
    assert_eq!(pop_with_two_in_flight(&mut client, "before"), response::SUCCESS);
    key.set(&mut client, "1");
    assert_eq!(pop_with_two_in_flight(&mut client, "after"), NOTHING);
}

/// The probe moves the broker's clock, so that the groups are always deleted before their messages are due.
fn revive_for_absent_groups(key: &Key) {
    let settings = format!("{SETTINGS}\npopReviveSkipIfGroupAbsent=true\nreviveQueueNum=1\ntimerPrecisionMs=100");
    let (server, clock) = clock::start(&key.dir(), &settings);
    let mut client = server.client();
    fill(&mut client, TOPIC, "", "unacknowledged", 1);
    for (group, invisible_s) in [("before", 600), ("present", 700), ("after", 1800)] {
        assert_eq!(
            client.pop(&Pop { invisible_ms: invisible_s * 1000, ..Pop::of(TOPIC, group) }).code,
            response::SUCCESS
        );
    }
    for group in ["before", "after"] {
        client.delete_group(group);
    }
    clock.elapse(900).expect("the clock is set");
    // The single revive queue is processed in order, so the checkpoint of "before" is handled before that of "present".
    assert!(eventually(|| end_of(&mut client, "%RETRY%present_Probed") == 1));
    assert!(!topic_exists(&mut client, "%RETRY%before_Probed"));
    key.set(&mut client, "false");
    clock.elapse(2000).expect("the clock is set");
    assert!(eventually(|| end_of(&mut client, "%RETRY%after_Probed") == 1));
}

/// The retry topic has one queue at first, and grows when the key is set.
fn separate_retry_queues(key: &Key) {
    let (_server, mut client) = start(key, "useSeparateRetryQueue=false");
    client.create_topic_with(PRIORITY_TOPIC, "4", "+message.type=PRIORITY");
    let retry_topic = names::pop_retry_topic("g", PRIORITY_TOPIC, false);
    let fail = |client: &mut Client, priority: i32, body: &str, count: usize| {
        fill(client, PRIORITY_TOPIC, &props(&[("_SYS_MSG_PRIORITY_", &priority.to_string())]), body, count);
        for popped in client.pop_all(&pop_of(PRIORITY_TOPIC, "g", count as i32), count) {
            client.change_invisible("g", &popped, 1);
        }
        client.await_end(&retry_topic, priority, count as i64);
    };
    fail(&mut client, 0, "low", 20);
    key.set(&mut client, "true");
    fail(&mut client, 3, "urgent", 1);
    assert_eq!(next_three(&mut client, PRIORITY_TOPIC), ["urgent", "low", "low"]);
}

/// The mode and the queue id of the first assignment for one of a group's three members, on a topic with three queues.
fn first_assignment(client: &mut Client) -> (MessageRequestMode, i32) {
    let ask = json!({
        "topic": "Shared", "consumerGroup": "g", "clientId": "a", "strategyName": "AVG", "messageModel": "CLUSTERING",
    });
    let response = client.ok(QUERY_ASSIGNMENT, &[], ask.to_string().as_bytes());
    let got: QueryAssignmentResponse = fastjson::from_slice(&response.body).unwrap();
    let first = got.message_queue_assignments.unwrap().remove(0);
    (first.mode, first.message_queue.queue_id)
}

fn join_three(server: &crate::common::Server) -> [Client; 3] {
    server.client().create_topic("Shared", 3);
    ["a", "b", "c"].map(|id| {
        let consumer = json!({"groupName": "g", "consumeType": "CONSUME_POP", "messageModel": "CLUSTERING"});
        let heartbeat = json!({"clientID": id, "consumerDataSet": [consumer]}).to_string();
        let mut member = server.client();
        member.ok(uringmq_proto::codes::request::HEART_BEAT, &[], heartbeat.as_bytes());
        member
    })
}

fn default_request_mode(key: &Key) {
    let (server, mut client) = start(key, "");
    let _members = join_three(&server);
    assert_eq!(first_assignment(&mut client), (MessageRequestMode::Pull, 0));
    key.set(&mut client, "POP");
    assert_eq!(first_assignment(&mut client), (MessageRequestMode::Pop, -1));
}

fn default_pop_share(key: &Key) {
    let (server, mut client) = start(key, "defaultMessageRequestMode=POP");
    let _members = join_three(&server);
    assert_eq!(first_assignment(&mut client).1, -1);
    key.set(&mut client, "1");
    assert_eq!(first_assignment(&mut client).1, 0);
}
