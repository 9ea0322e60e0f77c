//! A slave that an operator promotes to master continues with its former master's queue offsets and timers.
use super::TOPIC;
use crate::common::Pair;
use uringmq_kit::{Client, Pull, now_ms, props, send_ext, until, wait_for};
use uringmq_proto::codes::request;
use uringmq_proto::codes::response::{FLUSH_SLAVE_TIMEOUT, SUCCESS};

pub(super) fn promote(pair: &mut Pair) -> Client {
    pair.master.kill();
    pair.slave.promote()
}

#[test]
fn queues_that_are_older_than_a_slaves_log_keep_their_offsets() {
    const LIGHT: &str = "%LMQ%idle";
    let both = "enableLmq=true\nenableMultiDispatch=true\nsyncFromLastFile=true";
    let mut pair = Pair::start_master("replication-idle-queues", both, "");
    let mut client = pair.master.client_with_topic(TOPIC, 3);
    client.create_batch_topic("batches", "1");
    let light = props(&[("INNER_MULTI_DISPATCH", LIGHT)]);
    (0..10).for_each(|_| _ = client.sent(TOPIC, 0, &light, b"consumed"));
    client.sent(TOPIC, 1, "", b"single");
    client.send_inner_batch("batches", 0, "old", 7);
    client.create_group("readers");
    assert_eq!(client.commit("readers", LIGHT, 0, 10).code, SUCCESS);
    (0..3).for_each(|_| _ = client.sent(TOPIC, 2, "", &vec![7; 600_000]));
    let idle = [(TOPIC, 0), (TOPIC, 1), ("batches", 0), (LIGHT, 0)];
    let bounds = |client: &mut Client| idle.map(|(topic, queue)| client.bounds(topic, queue));
    let expected = [(10, 10), (1, 1), (7, 7), (10, 10)];

    pair.slave.start();
    let mut slave = pair.slave.client();
    wait_for("the ends", || bounds(&mut slave) == expected);
    pair.slave.await_log("copied the end offsets");
    pair.slave.await_saved("topics.json", "batches");
    assert_eq!(bounds(&mut promote(&mut pair)), expected);
    pair.slave.restart();
    let mut client = pair.slave.client();
    assert_eq!(bounds(&mut client), expected);
    assert_eq!(client.sent(TOPIC, 0, &light, b"new").queue_offset, 10);
    assert_eq!(client.send_inner_batch("batches", 0, "new", 2), 7);
    assert_eq!([TOPIC, LIGHT].map(|topic| client.pull_all(topic, 0, 10, 1).remove(0).body), [b"new"; 2]);
}

/// Sends and recalls 200 timer messages, and leaves one that is due just after them. Returns that message's due time,
/// or `None` if the machine was too slow to finish before then.
fn recall_many(client: &mut Client, queue: i32, delay_ms: i64) -> Option<i64> {
    let due_ms = now_ms() + delay_ms;
    let mut send = |key: &str, due_ms: i64| {
        let properties = props(&[("UNIQ_KEY", &format!("{queue}{key}")), ("TIMER_DELIVER_MS", &due_ms.to_string())]);
        let sent =
            client.ok(request::SEND_MESSAGE_V2, &send_ext(TOPIC, &queue.to_string(), &properties, "0"), key.as_bytes());
        sent.get("recallHandle").map(str::to_owned)
    };
    let handles: Vec<String> = (0..200).map(|n| send(&n.to_string(), due_ms)).collect::<Option<_>>()?;
    send("kept", due_ms + 1)?;
    let recall = |handle: &String| {
        client.call(request::RECALL_MESSAGE, &[("topic", TOPIC), ("recallHandle", handle)], b"").code == SUCCESS
    };
    (handles.iter().all(recall) && now_ms() < due_ms).then_some(due_ms + 1)
}

#[test]
fn recalled_timers_are_not_delivered_by_the_next_master() {
    let mut pair = Pair::start("replication-recalls", "recallMessageEnable=true", "timerStopDequeue=true");
    let mut client = pair.master.client_with_topic(TOPIC, 6);
    let attempt = |queue: i32| Some((queue, recall_many(&mut client, queue, 3000 << queue)?));
    let (queue, due_ms) = (0..5).find_map(attempt).expect("recalls in time");
    client.sent(TOPIC, 5, "", b"last");
    super::pulled(&pair.slave, 5, 0, 1);
    assert!(pair.slave.stop().success());
    wait_for("the timers' time", || now_ms() > due_ms);

    let mut client = promote(&mut pair);
    let first = until("a delivery", || client.pull(&Pull::at(TOPIC, queue, 0).now()).messages.into_iter().next());
    assert_eq!((&*String::from_utf8_lossy(&first.body), client.bounds(TOPIC, queue)), ("kept", (0, 1)));
}

#[test]
fn send_backs_and_recalls_need_the_replicas_of_a_send_also_without_a_state_log() {
    let waiting = "brokerRole=SYNC_MASTER\ninSyncReplicas=2\nslaveTimeout=200\nreplicateState=false";
    let pair = Pair::start_master("replication-unconfirmed", "recallMessageEnable=true", waiting);
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    let timer = props(&[("UNIQ_KEY", "timer"), ("TIMER_DELAY_SEC", "600")]);
    let sent = client.call(request::SEND_MESSAGE_V2, &send_ext(TOPIC, "0", &timer, "0"), b"x");
    let handle = sent.get("recallHandle").expect("a handle");
    assert_eq!(
        client.call(request::RECALL_MESSAGE, &[("topic", TOPIC), ("recallHandle", handle)], b"").code,
        FLUSH_SLAVE_TIMEOUT
    );

    assert_eq!(client.call(request::SEND_MESSAGE_V2, &send_ext(TOPIC, "0", "", "0"), b"x").code, FLUSH_SLAVE_TIMEOUT);
    let stored = until("the message", || client.pull(&Pull::at(TOPIC, 0, 0).now()).messages.into_iter().next());
    let offset = stored.phy_offset.to_string();
    let back = [("offset", &*offset), ("group", "G"), ("delayLevel", "1"), ("unitMode", "false")];
    assert_eq!(client.call(request::CONSUMER_SEND_MSG_BACK, &back, b"").code, FLUSH_SLAVE_TIMEOUT);
}
