//! The steps by which `mqadmin remappingStaticTopic` moves a logical queue to another broker.
use crate::common::findings::{await_finding, finding};
use crate::common::halves::{COMMIT, end, send_half};
use crate::common::routes::{master, name_servers, routed};
use crate::common::{Node, test_dir};
use serde_json::json;
use uringmq_kit::{Client, Pull, now_ms, props, texts, topic_ext, wait_for};
use uringmq_proto::codes::request::{QUERY_CONSUMER_OFFSET, UPDATE_AND_CREATE_STATIC_TOPIC};
use uringmq_proto::codes::response::{NOT_LEADER_FOR_QUEUE, PULL_NOT_FOUND, PULL_RETRY_IMMEDIATELY, SUCCESS};

const TOPIC: &str = "mapped";
const GROUP: &str = "test-group";
const UNDECIDED: i64 = -1;

/// Each part is a broker and a first offset. It has its own physical queue, and no end.
fn map(client: &mut Client, broker: &str, parts: &[(&str, i64)]) {
    let item = |(index, (holder, start)): (usize, &(&str, i64))| json!({"bname": holder, "gen": index, "queueId": index, "logicOffset": start, "startOffset": 0, "endOffset": -1});
    let items = Vec::from_iter(parts.iter().enumerate().map(item));
    let body = json!({
        "bname": broker, "epoch": parts.len(), "scope": "__global__", "topic": TOPIC, "totalQueues": 1,
        "hostedQueues": {"0": items},
    });
    client.ok(UPDATE_AND_CREATE_STATIC_TOPIC, &topic_ext(TOPIC, "4", &[]), body.to_string().as_bytes());
}

fn pull(client: &mut Client, from: i64) -> (i32, i64, Vec<String>) {
    let pulled = client.pull(&Pull::at(TOPIC, 0, from).now());
    (pulled.code, pulled.next, texts(&pulled.messages))
}

/// Starts the brokers `a` and `b`. The queue is on `a`, with two messages.
fn start(name: &str) -> [Node; 3] {
    let dir = test_dir(name);
    let [names, _] = name_servers(&dir);
    let [a, b] = ["a", "b"].map(|name| master(&dir, name, &[names.addr.to_string()], "forwardTimeout=30000").started());
    routed(&names, "TBW102", &["a", "b"]);
    let mut client = a.client();
    map(&mut client, "a", &[("a", 0)]);
    for body in ["old0", "old1"] {
        client.sent(TOPIC, 0, "", body.as_bytes());
    }
    [names, a, b]
}

#[test]
fn a_consumer_follows_a_queue_to_another_broker_and_back() {
    let [_names, a, b] = start("moves-follow");
    let (mut old, mut new) = (a.client(), b.client());
    map(&mut new, "b", &[("a", 0), ("b", UNDECIDED)]);
    assert_eq!(old.sent(TOPIC, 0, "", b"old2").queue_offset, 2);
    map(&mut old, "a", &[("a", 0), ("b", UNDECIDED)]);
    assert_eq!(old.send(TOPIC, 0, "", b"refused").code, NOT_LEADER_FOR_QUEUE);
    assert_eq!(pull(&mut old, 0).0, NOT_LEADER_FOR_QUEUE);
    assert_eq!(new.sent(TOPIC, 0, "", b"new0").queue_offset, UNDECIDED);
    assert_eq!(pull(&mut new, 3), (PULL_NOT_FOUND, 3, vec![]));
    assert_eq!(new.bounds(TOPIC, 0), (0, 3));

    map(&mut new, "b", &[("a", 0), ("b", 10_000)]);
    assert_eq!(new.sent(TOPIC, 0, "", b"new1").queue_offset, 10_001);
    assert_eq!(pull(&mut new, 1), (SUCCESS, 3, vec!["old1".into(), "old2".into()]));
    assert_eq!(pull(&mut new, 3), (PULL_RETRY_IMMEDIATELY, 10_000, vec![]));
    assert_eq!(pull(&mut new, 10_000), (SUCCESS, 10_002, vec!["new0".into(), "new1".into()]));
    assert_eq!(new.search(TOPIC, 0, now_ms() + 60_000, "lower"), 10_002);
    for offset in [1, 10_001] {
        assert_eq!(new.commit(GROUP, TOPIC, 0, offset).code, SUCCESS);
        assert_eq!(new.committed(GROUP, TOPIC, 0), Some(offset));
    }
    let physical = [("consumerGroup", GROUP), ("topic", TOPIC), ("queueId", "0"), ("lo", "false")];
    wait_for("no lag in the old part", || old.ok(QUERY_CONSUMER_OFFSET, &physical, b"").get("offset") == Some("3"));

    let back = [("a", 0), ("b", 10_000), ("a", 20_000)];
    map(&mut old, "a", &back);
    map(&mut new, "b", &back);
    assert_eq!(pull(&mut old, 2), (SUCCESS, 3, vec!["old2".into()]));
    assert_eq!(pull(&mut old, 3).1, 10_000);
    assert_eq!(pull(&mut old, 10_002).1, 20_000);
}

#[test]
fn a_message_that_waits_on_the_old_broker_follows_its_queue() {
    let [names, a, b] = start("moves-waiting");
    let (mut old, mut new) = (a.client(), b.client());
    let half = send_half(&mut old, TOPIC, 0, "p", "committed", &[]);
    let timer = send_half(&mut old, TOPIC, 0, "p", "timer", &[("TIMER_DELAY_MS", "100")]);
    old.sent(TOPIC, 0, &props(&[("TIMER_DELAY_SEC", "3600")]), b"much later");
    map(&mut new, "b", &[("a", 0), ("b", 10_000)]);
    map(&mut old, "a", &[("a", 0), ("b", UNDECIDED)]);
    routed(&names, TOPIC, &["a", "b"]);
    end(&mut old, "p", &half, COMMIT);
    end(&mut old, "p", &timer, COMMIT);
    assert_eq!(texts(&new.pull_all(TOPIC, 0, 10_000, 2)), ["committed", "timer"]);
}

/// `mqadmin` has told only the new leader of the move, and the old leader is down at first.
#[test]
fn the_new_leader_finishes_an_interrupted_move() {
    let [_names, mut a, b] = start("moves-interrupted");
    assert!(a.stop().success());
    let mut new = b.client();
    map(&mut new, "b", &[("a", 0), ("b", UNDECIDED)]);
    assert_eq!(new.sent(TOPIC, 0, "", b"new0").queue_offset, UNDECIDED);
    await_finding(b.addr, "staticTopics", "Fault: the move of static topic mapped");
    a.start();
    wait_for("the end of the fault", || !finding(b.addr, "staticTopics").contains("Fault"));
    assert_eq!(a.client().send(TOPIC, 0, "", b"refused").code, NOT_LEADER_FOR_QUEUE);
    wait_for("the new part", || pull(&mut new, 10_000).2 == ["new0"]);
    assert_eq!(pull(&mut new, 0).2, ["old0", "old1"]);
    assert_eq!(pull(&mut new, 2), (PULL_RETRY_IMMEDIATELY, 10_000, vec![]));
}
