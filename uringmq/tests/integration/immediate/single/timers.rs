//! Tests runtime changes of the keys for timer messages, recalls and delay levels.
use super::{HOUR_MS, Key, SETTINGS, TOPIC, allow_time, end_of, start};
use crate::common::clock;
use crate::common::timers::{TIMER, await_pending_timers};
use uringmq_kit::{Client, Pull, eventually, now_ms, props};
use uringmq_proto::body::{self, offset::DelayOffsetTable};
use uringmq_proto::codes::{request, response};
use uringmq_proto::recall;
use uringmq_store::timer::timer_check::TimerCheck;

probes! { BROKER:
    longest_delay => "timerMaxDelaySec",
    roll_window => "timerRollWindowSlot",
    slot_limit => "timerCongestNumEachSlot",
    flush_interval => "timerFlushIntervalMs",
    stop_enqueue => "timerStopEnqueue",
    stop_dequeue => "timerStopDequeue",
    recalls => "recallMessageEnable",
    recalls_when_read_only => "allowRecallWhenBrokerNotWriteable",
    delete_key_with_topic => "appendTopicForTimerDeleteKey",
    delay_version_step => "delayOffsetUpdateVersionStep",
}

/// Sends a timer message and returns the response code.
fn send_in(client: &mut Client, delay_ms: i64) -> i32 {
    client.send(TOPIC, 0, &props(&[("TIMER_DELAY_MS", &delay_ms.to_string())]), b"timed").code
}

fn longest_delay(key: &Key) {
    let (_server, mut client) = start(key, "timerMaxDelaySec=7200");
    assert_eq!(send_in(&mut client, HOUR_MS), response::SUCCESS);
    key.set(&mut client, "60");
    assert_eq!(send_in(&mut client, HOUR_MS), response::MESSAGE_ILLEGAL);
}

/// A message that is due beyond the roll window is re-enqueued before its delivery. The probe moves the broker's clock
/// past the due time.
fn roll_window(key: &Key) {
    let (server, clock) = clock::start(&key.dir(), &format!("{SETTINGS}\ntimerRollWindowSlot=3600"));
    let mut client = server.client_with_topic(TOPIC, 1);
    let is_rolled = |client: &mut Client, offset: i64| {
        await_pending_timers(client, TOPIC, 0);
        assert_eq!(send_in(client, 600_000), response::SUCCESS);
        await_pending_timers(client, TOPIC, 1);
        clock.elapse((offset + 1) * 700).expect("the clock is set");
        client.await_end(TOPIC, 0, offset + 1);
        client.pull_all(TOPIC, 0, offset, 1)[0].prop("TIMER_ROLL_TIMES").is_some()
    };
    assert!(!is_rolled(&mut client, 0));
    key.set(&mut client, "60");
    assert!(is_rolled(&mut client, 1));
}

/// A slot that holds twice the limit rejects every send.
fn slot_limit(key: &Key) {
    let (_server, mut client) = start(key, "");
    let same_slot = props(&[("TIMER_DELIVER_MS", &(now_ms() + HOUR_MS).to_string())]);
    for waiting in 1..=3 {
        client.sent(TOPIC, 0, &same_slot, b"accepted");
        await_pending_timers(&mut client, TOPIC, waiting);
    }
    key.set(&mut client, "1");
    let refused = client.send(TOPIC, 0, &same_slot, b"rejected");
    assert!(refused.remark.starts_with("timer message is under flow control"), "{refused:?}");
}

/// The timer queue offset in the last persisted checkpoint (GET_TIMER_CHECK_POINT).
fn persisted_offset(client: &mut Client) -> i64 {
    TimerCheck::decode(&client.ok(request::GET_TIMER_CHECK_POINT, &[], b"").body).queue_offset
}

fn flush_interval(key: &Key) {
    let (_server, mut client) = start(key, "timerFlushIntervalMs=20");
    for offset in 1..=2 {
        assert_eq!(send_in(&mut client, HOUR_MS), response::SUCCESS);
        assert!(eventually(|| persisted_offset(&mut client) == offset));
    }
    key.set(&mut client, &HOUR_MS.to_string());
    let mut offsets = vec![2];
    for _ in 0..3 {
        assert_eq!(send_in(&mut client, HOUR_MS), response::SUCCESS);
        allow_time();
        offsets.push(persisted_offset(&mut client));
    }
    offsets.dedup();
    assert!(offsets.len() <= 2, "only the running period may end with a flush: {offsets:?}");
}

fn stop_enqueue(key: &Key) {
    let (_server, mut client) = start(key, "timerStopEnqueue=true");
    assert_eq!(send_in(&mut client, 50), response::SUCCESS);
    client.await_end(TIMER, 0, 1);
    allow_time();
    assert_eq!((client.statistic::<i64>("timerOffsetBehind"), end_of(&mut client, TOPIC)), (1, 0));
    key.set(&mut client, "false");
    client.await_end(TOPIC, 0, 1);
}

fn stop_dequeue(key: &Key) {
    let (_server, mut client) = start(key, "timerStopDequeue=true");
    assert_eq!(send_in(&mut client, 50), response::SUCCESS);
    await_pending_timers(&mut client, TOPIC, 1);
    allow_time();
    assert_eq!(end_of(&mut client, TOPIC), 0);
    key.set(&mut client, "false");
    client.await_end(TOPIC, 0, 1);
}

/// Recalls the message with the unique key "id" and returns the response code. The message does not have to exist.
fn send_recall(client: &mut Client) -> i32 {
    let handle = recall::handle(TOPIC, "broker-a", now_ms() + HOUR_MS, "id");
    client
        .call(request::RECALL_MESSAGE, &[("producerGroup", "p"), ("topic", TOPIC), ("recallHandle", &handle)], b"")
        .code
}

fn recalls(key: &Key) {
    let (_server, mut client) = start(key, "recallMessageEnable=false");
    assert_eq!(send_recall(&mut client), response::NO_PERMISSION);
    key.set(&mut client, "true");
    assert_eq!(send_recall(&mut client), response::SUCCESS);
}

fn recalls_when_read_only(key: &Key) {
    let settings = "recallMessageEnable=true\nbrokerPermission=4\nallowRecallWhenBrokerNotWriteable=true";
    let (_server, mut client) = start(key, settings);
    assert_eq!(send_recall(&mut client), response::SUCCESS);
    key.set(&mut client, "false");
    assert_eq!(send_recall(&mut client), response::SERVICE_NOT_AVAILABLE);
}

fn delete_key_with_topic(key: &Key) {
    let (_server, mut client) = start(key, "recallMessageEnable=true\nappendTopicForTimerDeleteKey=false");
    let delete_key = |client: &mut Client, offset: i64| {
        assert_eq!(send_recall(client), response::SUCCESS);
        client.await_end(TIMER, 0, offset + 1);
        let stored = client.pull(&Pull::at(TIMER, 0, offset)).messages.remove(0);
        stored.prop("TIMER_DEL_UNIQKEY").expect("a delete key").to_owned()
    };
    assert_eq!(delete_key(&mut client, 0), "id");
    key.set(&mut client, "true");
    assert_eq!(delete_key(&mut client, 1), "Probed+id");
}

fn delay_version_step(key: &Key) {
    let (_server, mut client) = start(key, "delayOffsetUpdateVersionStep=200\nmessageDelayLevel=1s");
    let table = |client: &mut Client| {
        body::parse::<DelayOffsetTable>(&client.ok(request::GET_ALL_DELAY_OFFSET, &[], b"").body).expect("offsets")
    };
    let version_after_delivery = |client: &mut Client, offset: i64| {
        client.sent(TOPIC, 0, &props(&[("DELAY", "1")]), b"delayed");
        client.await_end(TOPIC, 0, offset);
        assert!(eventually(|| table(client).offset_table.get(&1) == Some(&offset)));
        table(client).data_version.counter
    };
    let first = table(&mut client).data_version.counter;
    assert_eq!(version_after_delivery(&mut client, 1), first);
    key.set(&mut client, "1");
    assert_eq!(version_after_delivery(&mut client, 2), first + 1);
}
