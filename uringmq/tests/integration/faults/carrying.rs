//! Timers, delayed messages and half messages outlive their segment, but not their topic or group.
//!
//! Before retention deletes a segment, the broker *carries* the messages that wait in it: it stores them again at the
//! end of the commit log. A delayed message is carried as a timer with the same due time. A typical test sends waiting
//! messages, has their segments deleted with [`expire_log`], and moves the clock to make them due. Two tests of how
//! timers survive a restart are here as well, because they need the same clock and helpers.
//!
//! `clock.elapse(s)` puts the broker's clock `s` seconds ahead of the machine's. It takes a total, not an increment.
//!
//! - The *wheel* sorts timers into *slots* of `timerPrecisionMs`, by default 1 s. The broker saves its *read time*,
//!   before which all slots have been delivered.
//! - The wheel takes timers up to `timerRollWindowSlot` slots ahead, by default 48 hours. A later timer *rolls*: it
//!   waits in an earlier slot, and is then stored in the timer topic again.
//! - A *recall* is a record with which a producer cancels a timer.
//! - `timerStopDequeue=true` pauses the delivery of timers.
use crate::common::disk::Disk;
use crate::common::halves::{COMMIT, ROLLBACK, end, join, next_check, send_half, try_end};
use crate::common::http::{Http, PROM};
use crate::common::timers::{TIMER, await_pending_timers};
use crate::common::{End, Pair, Server, clock, test_dir};
use uringmq_kit::Clock;
use uringmq_kit::{
    Client, Message, Pop, Pull, eventually, longest_accepted, now_ms, props, send_ext, stays, until, wait_for,
};
use uringmq_proto::codes::{request, response};

const TOPIC: &str = "Waits";
const MIB: u64 = 1 << 20;
/// The `memoryLimitBytes` of the tests with many timers.
const CEILING: u64 = 256 * MIB;
const HOUR_MS: i64 = 3_600_000;
/// - Segments have 1 MiB. Retention runs every 100 ms, and does not pause between segments.
/// - It deletes nothing until a test sets a limit: `deleteWhen=;` is an empty list of the hours for deleting by age,
///   that deletion otherwise needs a disk that is 95 % full, and deletion by force is off.
/// - Delay level 1 is 1 s, and levels 2 and 3 are 1 h.
/// - No half message is checked (100 h) and no client expires (10,000 h) because a test moves the clock. Once a test
///   lowers `transactionTimeOut`, checks come every 100 ms.
const SETTINGS: &str = "mappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\ndeleteCommitLogFilesInterval=0\n\
                        deleteWhen=;\ndiskMaxUsedSpaceRatio=95\ncleanFileForciblyEnable=false\n\
                        recallMessageEnable=true\nmessageDelayLevel=1s 1h 1h\ntransactionTimeOut=360000000\n\
                        transactionCheckInterval=100\nchannelExpiredTimeout=36000000000";
const CARRIED: &str = "uringmq_waiting_messages_carried_total";
const DROPPED: &str = "uringmq_waiting_messages_dropped_total";
/// For `try_end`: the producer ends the transaction of its own accord, not in reply to a check.
const NOT_FROM_CHECK: bool = false;

fn start(name: &str, settings: &str) -> (Server, Clock, Client) {
    let (server, clock) = clock::start(&format!("carrying-{name}"), &format!("{SETTINGS}\n{PROM}{settings}"));
    let client = server.client_with_topic(TOPIC, 1);
    (server, clock, client)
}

/// Sets the size above which retention deletes the oldest segments, whatever their age. 0 means no limit.
fn limit_log(client: &mut Client, bytes: u64) {
    client.update_config(&format!("commitLogBytesMax={bytes}"));
}

/// Sends at least `bytes` of filler messages to an unrelated topic.
fn fill(client: &mut Client, bytes: u64) {
    let body = vec![7; 200_000];
    (0..bytes.div_ceil(body.len() as u64)).for_each(|_| drop(client.sent("Filler", 0, "", &body)));
}

/// Makes retention delete all current segments. Less than 1 MiB of messages may wait, because the broker keeps a
/// segment once copies make up half of the log.
fn expire_log(client: &mut Client) {
    let limit = 3 * MIB;
    // The filler must be able to take the log beyond the limit, or nothing would be deleted.
    let filler_pauses_at = 5 * MIB;
    expire_log_within(client, limit, filler_pauses_at);
}

/// Caps the commit log at `limit` bytes and sends filler until all current segments are deleted, then lifts the cap.
/// The filler pauses while the log has `filler_pauses_at` bytes or more, so that retention can catch up.
fn expire_log_within(client: &mut Client, limit: u64, filler_pauses_at: u64) {
    let before = client.log_range();
    limit_log(client, limit);
    let mut log_start = before.start;
    while log_start < before.end {
        log_start = until("a segment is deleted", || {
            let log = client.log_range();
            if log.end - log.start < filler_pauses_at {
                // Send only a small part of the limit between two looks at the log, so that it overshoots little.
                fill(client, limit / 16);
            }
            (log.start > log_start).then_some(log.start)
        });
    }
    limit_log(client, 0);
}

/// Sends a timer message whose unique key and body are `key`, and returns its recall handle.
fn send_timer(client: &mut Client, key: &str, due_ms: i64) -> String {
    let text = props(&[("UNIQ_KEY", key), ("TIMER_DELIVER_MS", &due_ms.to_string())]);
    let answer = client.ok(request::SEND_MESSAGE_V2, &send_ext(TOPIC, "0", &text, "0"), key.as_bytes());
    answer.get("recallHandle").expect("a handle").to_owned()
}

/// Sends `count` timer messages whose bodies are their sequence numbers.
fn send_timers(client: &mut Client, count: usize, due_ms: i64) {
    client.send_many(TOPIC, 0, &props(&[("TIMER_DELIVER_MS", &due_ms.to_string())]), count);
}

/// Sends a message with delay level 2, whose unique key and body are `key`.
fn send_delayed(client: &mut Client, key: &str) {
    client.sent(TOPIC, 0, &props(&[("UNIQ_KEY", key), ("DELAY", "2")]), key.as_bytes());
}

/// Sends a message with the body `key`, and has `group` send it back for a retry in one hour.
fn fail_once(client: &mut Client, group: &str, key: &str) {
    let offset = client.sent("Failed", 0, &props(&[("UNIQ_KEY", key)]), key.as_bytes()).queue_offset;
    client.subscribe(group, "Failed");
    let message = client.pull_all("Failed", 0, offset, 1).remove(0);
    let (delay_level, max_retries) = ("3", "16");
    client.send_back(&message, group, delay_level, max_retries);
}

fn recall(client: &mut Client, handle: &str) {
    client.ok(request::RECALL_MESSAGE, &[("producerGroup", "p"), ("topic", TOPIC), ("recallHandle", handle)], b"");
}

/// Asserts that the topic gets these bodies in this order, and no others. Returns the first message.
fn assert_receives<T: ToString>(client: &mut Client, topic: &str, bodies: impl IntoIterator<Item = T>) -> Message {
    let mut bodies = bodies.into_iter().map(|body| body.to_string()).peekable();
    let mut next = 0;
    let mut first = None;
    while bodies.peek().is_some() {
        let pulled = client.pull(&Pull { count: 1000, ..Pull::at(topic, 0, next) });
        assert_eq!(pulled.code, response::SUCCESS, "{topic} lacks {:?}: {pulled:?}", bodies.peek());
        for message in pulled.messages {
            let body = String::from_utf8(message.body.clone()).ok();
            assert_eq!(body, bodies.next(), "at {} of {topic}", message.queue_offset);
            first.get_or_insert(message);
        }
        next = pulled.next;
    }
    assert!(stays(|| client.bounds(topic, 0).1 == next), "{topic} got more than {next}");
    first.expect("at least one body")
}

/// Waits until the metric `name` has the value `want` for one kind of waiting message.
fn assert_metric(server: &Server, name: &str, kind: &str, want: f64) {
    let value = || Http::of(server).metric(name, &[("kind", kind)]);
    assert!(eventually(|| value() == Some(want)), "{name} of {kind} is {:?}", value());
}

/// A clean stop saves the end of the current slot as the read time. Slots last a minute here, so the restart is within
/// that slot, and a new timer is due before the saved time. No later save comes before the kill
/// (`timerFlushIntervalMs`). The next start must not conclude from the saved time that the timer was delivered.
#[test]
fn a_timer_before_the_saved_read_time_survives_a_kill() {
    let settings =
        "timerFlushIntervalMs=3600000\ntimerPrecisionMs=60000\ntimerRollWindowSlot=1000\ntimerStopDequeue=true";
    let (mut server, clock, _) = start("behind-saved", settings);
    // Move to the start of the next slot, which leaves a minute for the restart and the send.
    clock.elapse(60 - now_ms() / 1000 % 60).expect("the clock moves");
    let mut client = server.restart();
    client.sent(TOPIC, 0, &props(&[("TIMER_DELAY_SEC", "1")]), b"early");
    await_pending_timers(&mut client, TOPIC, 1);
    server.kill();
    server.settings = server.settings.replace("timerStopDequeue=true", "");
    clock.elapse(7200).expect("the clock moves");
    server.start_stopped();
    assert_receives(&mut server.client(), TOPIC, ["early"]);
}

#[test]
fn timers_and_recalls_outlive_their_segments() {
    let (mut server, clock, mut client) = start("timers", "shards=4");
    let due_ms = now_ms() + HOUR_MS;
    let handles = ["a", "recalled-before", "recalled-after", "b"].map(|key| send_timer(&mut client, key, due_ms));
    // Due in 61 hours, which is beyond the 48 that the wheel takes.
    send_timer(&mut client, "rolls", due_ms + 60 * HOUR_MS);
    recall(&mut client, &handles[1]);
    expire_log(&mut client);
    recall(&mut client, &handles[2]);
    send_timer(&mut client, "c", due_ms);
    expire_log(&mut client);
    // All six timers count, each once: a recalled one leaves the count only when its slot is delivered.
    await_pending_timers(&mut client, TOPIC, 6);
    let mut client = server.kill_and_start();
    assert_eq!(client.bounds(TOPIC, 0).1, 0);
    clock.elapse(3600).expect("the clock moves");
    // A copy has this property to keep its place among timers of the same millisecond. Consumers must not see it.
    assert_eq!(assert_receives(&mut client, TOPIC, ["a", "b", "c"]).prop("CARRIED_ORDER"), None);
    clock.elapse(61 * 3600).expect("the clock moves");
    assert_receives(&mut client, TOPIC, ["a", "b", "c", "rolls"]);
    await_pending_timers(&mut client, TOPIC, 0);
    assert!(!server.log().contains("skipped timer"), "{}", server.log());
}

#[test]
fn a_delayed_message_with_full_properties_outlives_its_segment() {
    let (_server, clock, mut client) = start("full-delayed", "shards=1");
    let long = longest_accepted(|long| client.send(TOPIC, 0, &props(&[("DELAY", "2"), ("long", long)]), b"full").code);
    expire_log(&mut client);
    expire_log(&mut client);
    assert_eq!(client.bounds(TOPIC, 0).1, 0);
    clock.elapse(3600).expect("the clock moves");
    assert_eq!(assert_receives(&mut client, TOPIC, ["full"]).prop("long"), Some(&*long));
}

/// Here a segment expires by age, after 24 hours. The delayed message is due after 39 hours, and the timer after 40.
#[test]
fn waiting_messages_outlive_the_reserved_time() {
    let (server, clock, mut client) = start("age", "shards=1\nfileReservedTime=24\nmessageDelayLevel=1s 39h");
    send_timer(&mut client, "timer", now_ms() + 40 * HOUR_MS);
    send_delayed(&mut client, "delayed");
    let half = send_half(&mut client, TOPIC, 0, "p", "half", &[]);
    fill(&mut client, 3 * MIB);
    clock.elapse(25 * 3600).expect("the clock moves");
    wait_for("the first segment is deleted", || {
        // This request makes the next run of retention ignore `deleteWhen`.
        client.ok(request::DELETE_EXPIRED_COMMITLOG, &[], b"");
        client.log_range().start > 0
    });
    for kind in ["timer", "delay", "half"] {
        assert_metric(&server, CARRIED, kind, 1.0);
    }
    end(&mut client, "p", &half, COMMIT);
    assert_receives(&mut client, TOPIC, ["half"]);
    clock.elapse(40 * 3600).expect("the clock moves");
    assert_receives(&mut client, TOPIC, ["half", "delayed", "timer"]);
}

/// The delayed messages are due after 2 hours, and the retry after 1 hour. All are carried twice before that.
#[test]
fn delayed_messages_and_retries_keep_their_time_and_order() {
    let (mut server, clock, mut client) = start("levels", "shards=2\nmessageDelayLevel=1s 2h 1h");
    client.send_many(TOPIC, 0, &props(&[("DELAY", "2")]), 1500);
    fail_once(&mut client, "g", "retry");
    clock.elapse(1800).expect("the clock moves");
    expire_log(&mut client);
    let mut client = server.restart();
    expire_log(&mut client);
    assert_eq!((client.bounds(TOPIC, 0).1, client.bounds("%RETRY%g", 0).1), (0, 0));
    clock.elapse(3600).expect("the clock moves");
    let retry = assert_receives(&mut client, "%RETRY%g", ["retry"]);
    assert_eq!((retry.reconsume_times, retry.prop("RETRY_TOPIC")), (1, Some("Failed")));
    // This message is not carried forward but stays in its delay level's queue. The same clock step makes it and the
    // carried messages due.
    send_delayed(&mut client, "1500");
    clock.elapse(3 * 3600).expect("the clock moves");
    let first = assert_receives(&mut client, TOPIC, 0..=1500);
    assert_eq!(first.prop("DELAY"), Some("2"));
    // The message waited as a timer, but must arrive as the delayed message that was sent.
    assert!(!first.properties.contains("TIMER") && !first.properties.contains("CARRIED"), "{first:?}");
}

/// A delayed message can only be carried as a timer. So its segment stays until the delivery, in spite of a limit of 3
/// MiB.
#[test]
fn without_timers_a_delayed_message_keeps_its_segment() {
    let (server, clock, mut client) = start("no-wheel", "shards=1\ntimerWheelEnable=false\ncommitLogBytesMax=3145728");
    send_delayed(&mut client, "delayed");
    fill(&mut client, 5 * MIB);
    assert!(eventually(|| server.log().contains("the oldest segment is kept") || client.log_range().start > 0));
    assert_eq!(client.log_range().start, 0);
    clock.elapse(3600).expect("the clock moves");
    assert_receives(&mut client, TOPIC, ["delayed"]);
    assert!(eventually(|| client.log_range().start > 0));
}

/// A producer knows only the offsets from the response to its send. They must work after the half message was carried.
#[test]
fn half_messages_are_ended_by_their_expired_offsets() {
    let (mut server, _clock, mut client) = start("halves", "shards=2");
    let [open, early, committed, rolled_back] =
        ["open", "early", "committed", "rolled back"].map(|key| send_half(&mut client, TOPIC, 0, "p", key, &[]));
    end(&mut client, "p", &early, ROLLBACK);
    expire_log(&mut client);
    end(&mut client, "p", &rolled_back, ROLLBACK);
    expire_log(&mut client);
    let mut client = server.kill_and_start();
    let by_another_group = try_end(&mut client, "q", &open, COMMIT, NOT_FROM_CHECK);
    assert_eq!(by_another_group.remark.as_deref(), Some("The producer group wrong"));
    end(&mut client, "p", &committed, COMMIT);
    try_end(&mut client, "p", &committed, COMMIT, NOT_FROM_CHECK); // a duplicate commit must not deliver again
    let mut producer = server.client();
    join(&mut producer, "p");
    client.update_config("transactionTimeOut=1\ntransactionCheckMax=100000");
    for times in ["1", "2"] {
        let (half, message) = next_check(&mut producer);
        assert_eq!((half.key.as_str(), message.prop("TRANSACTION_CHECK_TIMES")), ("open", Some(times)));
    }
    end(&mut client, "p", &open, COMMIT);
    assert_receives(&mut client, TOPIC, ["committed", "open"]);
}

#[test]
fn a_stop_or_kill_while_timers_are_copied_repeats_none() {
    let (mut server, clock, mut client) = start("kills", "shards=2");
    send_timers(&mut client, 6000, now_ms() + HOUR_MS);
    for ending in [End::Killed, End::Stopped, End::Killed, End::Stopped] {
        fill(&mut client, 4 * MIB);
        let before = client.bounds(TIMER, 0).1;
        limit_log(&mut client, 3 * MIB);
        // The timer topic grows as soon as the copying has begun.
        assert!(eventually(|| client.bounds(TIMER, 0).1 > before));
        ending.apply(&mut server);
        client = server.resume();
    }
    await_pending_timers(&mut client, TOPIC, 6000);
    limit_log(&mut client, 0);
    clock.elapse(3600).expect("the clock moves");
    assert_receives(&mut client, TOPIC, 0..6000);
}

#[test]
fn timers_that_become_due_while_they_are_copied_are_delivered_once() {
    let (_server, clock, mut client) = start("due", "shards=2\ntimerStopDequeue=true");
    send_timers(&mut client, 5000, now_ms() + HOUR_MS);
    fill(&mut client, 14 * MIB);
    clock.elapse(3600).expect("the clock moves");
    limit_log(&mut client, 12 * MIB);
    // Resume the deliveries as soon as the first copy is in the timer topic.
    assert!(eventually(|| client.bounds(TIMER, 0).1 > 5000));
    client.update_config("timerStopDequeue=false");
    assert_receives(&mut client, TOPIC, 0..5000);
    await_pending_timers(&mut client, TOPIC, 0);
}

#[test]
fn a_clean_stop_within_a_slot_repeats_no_timer() {
    let (mut server, clock, mut client) = start("clean-stop", "shards=1");
    // The slot that starts at the whole second `slot_ms` has the timers that are due after that time, up to and
    // including the next whole second. These two are due in its first and in its last millisecond.
    let slot_ms = (now_ms() + HOUR_MS) / 1000 * 1000;
    send_timer(&mut client, "first", slot_ms + 1);
    send_timer(&mut client, "last", slot_ms + 1000);
    // Move to between 1 and 2 s before the slot. Real time does the rest, so that the first stop can fall between the
    // two deliveries.
    clock.elapse((slot_ms - now_ms()) / 1000 - 1).expect("the clock moves");
    assert!(eventually(|| client.bounds(TOPIC, 0).1 > 0));
    for _ in 0..2 {
        server.restart();
    }
    assert_receives(&mut server.client(), TOPIC, ["first", "last"]);
    await_pending_timers(&mut server.client(), TOPIC, 0);
}

fn assert_under_ceiling(server: &Server) {
    // `VmHWM` is the peak of the resident memory.
    let peak_kib = server.memory_kib("VmHWM");
    println!("peak memory: {} MiB", peak_kib >> 10);
    assert!(peak_kib << 10 < CEILING);
}

/// Expires the whole commit log three times while pending timers alone exceed `commitLogBytesMax`. Each thousand of
/// them has a slot of its own.
fn timers_survive_three_turnovers(thousands: usize, segment_bytes: u64) {
    let settings = format!("shards=2\nmemoryLimitBytes={CEILING}\nmappedFileSizeCommitLog={segment_bytes}");
    let (mut server, clock, mut client) = start(&format!("{thousands}k"), &settings);
    let (due_ms, limit) = (now_ms() + 10 * HOUR_MS, 2 * segment_bytes);
    (0..thousands).for_each(|nth| send_timers(&mut client, 1000, due_ms + 1000 * nth as i64));
    let waiting_bytes = client.log_range().end;
    assert!(waiting_bytes > limit);
    for _ in 0..3 {
        // The broker lets the log grow to about twice the size of what waits, so the filler must go on beyond that.
        expire_log_within(&mut client, limit, 3 * waiting_bytes + limit);
    }
    await_pending_timers(&mut client, TOPIC, 1000 * thousands as i64);
    limit_log(&mut client, limit);
    wait_for("copying ends without traffic", || {
        let log = client.log_range();
        stays(|| client.log_range() == log)
    });
    assert_under_ceiling(&server);
    // Restart, so that the caches cannot serve records of deleted segments.
    let mut client = server.kill_and_start();
    // The limit would also delete delivered messages that the test has not read yet.
    limit_log(&mut client, 0);
    clock.elapse(11 * 3600).expect("the clock moves");
    assert_receives(&mut client, TOPIC, (0..thousands).flat_map(|_| 0..1000));
    assert_under_ceiling(&server);
}

#[test]
fn eight_thousand_timers_survive_three_turnovers() {
    timers_survive_three_turnovers(8, MIB);
}

#[test]
#[ignore = "takes minutes; the stage million-timers of test.sh runs it"]
fn a_million_timers_survive_three_turnovers() {
    timers_survive_three_turnovers(1000, 32 * MIB);
}

/// Sends three timers, two delayed messages and a half message, and then enough filler to move past their segment.
fn send_waiting_messages(client: &mut Client) {
    send_timers(client, 3, now_ms() + HOUR_MS);
    for key in ["a", "b"] {
        send_delayed(client, key);
    }
    send_half(client, TOPIC, 0, "p", "half", &[]);
    fill(client, 3 * MIB);
}

#[test]
fn a_nearly_full_disk_drops_no_waiting_message() {
    let (server, clock, mut client) = start("nearly-full", "shards=2\ncleanFileForciblyEnable=true");
    send_waiting_messages(&mut client);
    // No disk has this much free space, so the broker refuses producers. It can still store copies.
    client.update_config("diskFullFreeBytes=1000000000000000000");
    server.await_log("disk nearly full");
    limit_log(&mut client, 2 * MIB);
    assert!(eventually(|| client.log_range().start > 0));
    assert_metric(&server, CARRIED, "half", 1.0);
    clock.elapse(3601).expect("the clock moves");
    assert_receives(&mut client, TOPIC, ["0", "1", "2", "a", "b"]);
}

#[test]
fn only_a_full_disk_drops_waiting_messages_and_reports_them() {
    // Where it cannot mount a disk, `Disk::mount` reports the test as skipped, and `test.sh` lists it.
    let Some(disk) = Disk::mount(&test_dir("carrying-full-disk")) else { return };
    let settings = format!("shards=2\n{}", disk.store_setting());
    let (server, _clock, mut client) = start("full", &settings);
    send_waiting_messages(&mut client);
    await_pending_timers(&mut client, TOPIC, 3);
    disk.fill_to(99);
    server.await_log("disk full: pops, retries");
    limit_log(&mut client, 2 * MIB);
    assert!(eventually(|| server.log().contains("the oldest segment is kept") || client.log_range().start > 0));
    assert_eq!(client.log_range().start, 0, "the size limit drops nothing");
    client.update_config("cleanFileForciblyEnable=true");
    assert!(eventually(|| client.log_range().start >= 2 * MIB));
    for (kind, count) in [("timer", 3.0), ("delay", 2.0), ("half", 1.0)] {
        assert_metric(&server, DROPPED, kind, count);
    }
    assert!(eventually(|| server.log().matches("disk full: dropped waiting messages").count() == 3));
    await_pending_timers(&mut client, TOPIC, 0);
}

/// What the slave does with the segments that its master deletes.
#[derive(PartialEq, Eq)]
enum OldSegments {
    Deleted,
    /// The slave then has both the original and the copy of each waiting message.
    Kept,
}

/// The master copies its pending messages out of expiring segments, and then its slave is promoted.
fn fail_over(name: &str, at_slave: OldSegments) {
    let slave_expires = at_slave == OldSegments::Deleted;
    let mut pair = Pair::new(name, SETTINGS, "");
    // An ordinary slave takes its master's size limit, and keeps every segment that the master has. A learner, a slave
    // that is never waited for or elected, does neither. `set` replaces text in the configuration, here to add a line.
    pair.slave.set("slaveReadEnable=true", "slaveReadEnable=true\nasyncLearner=true");
    pair.master.start();
    pair.slave.start();
    let (mut master, mut slave) = (pair.master.client(), pair.slave.client());
    master.create_topic(TOPIC, 1);
    let due_ms = now_ms() + HOUR_MS;
    send_timer(&mut master, "timer", due_ms);
    let handle = send_timer(&mut master, "recalled", due_ms);
    recall(&mut master, &handle);
    let half = send_half(&mut master, TOPIC, 0, "p", "half", &[]);
    let catch_up = |master: &mut Client, slave: &mut Client| {
        wait_for("the slave catches up", || slave.log_range().end == master.log_range().end);
    };
    catch_up(&mut master, &mut slave);
    wait_for("the slave has the topic", || slave.has_topic(TOPIC));
    fill(&mut master, 5 * MIB);
    catch_up(&mut master, &mut slave);
    if slave_expires {
        // The slave is over its limit first. It cannot store copies itself, so it must wait for the master's.
        limit_log(&mut slave, 3 * MIB);
        let is_kept =
            || pair.slave.log().contains("the master has not carried the segment's waiting messages forward yet");
        assert!(eventually(|| is_kept() || slave.log_range().start > 0));
        assert_eq!(slave.log_range().start, 0);
    }
    limit_log(&mut master, 3 * MIB);
    assert!(eventually(|| master.log_range().start > 0));
    limit_log(&mut master, 0);
    catch_up(&mut master, &mut slave);
    assert!(eventually(|| (slave.log_range().start > 0) == slave_expires));
    pair.master.kill();
    assert!(pair.slave.stop().success());
    let clock = pair.slave.use_clock();
    clock.elapse(3700).expect("the clock moves");
    let mut client = pair.slave.promote();
    assert_receives(&mut client, TOPIC, ["timer"]);
    end(&mut client, "p", &half, COMMIT);
    assert_receives(&mut client, TOPIC, ["timer", "half"]);
}

#[test]
fn a_slave_keeps_a_segment_until_it_has_the_copies() {
    fail_over("carrying-slave-expires", OldSegments::Deleted);
}

#[test]
fn a_promoted_slave_with_source_and_copy_delivers_once() {
    fail_over("carrying-slave-keeps", OldSegments::Kept);
}

#[test]
fn waiting_messages_do_not_reach_a_recreated_topic_or_group() {
    for expires in [false, true] {
        let (mut server, clock, mut client) = start("recreated", "shards=2");
        send_timer(&mut client, "old timer", now_ms() + HOUR_MS);
        send_timer(&mut client, "old timer that rolls", now_ms() + 60 * HOUR_MS);
        send_delayed(&mut client, "old delayed");
        let half = send_half(&mut client, TOPIC, 0, "p", "old half", &[]);
        fail_once(&mut client, "g", "old retry");
        client.delete_topic(TOPIC);
        client.ok(request::DELETE_SUBSCRIPTIONGROUP, &[("groupName", "g"), ("cleanOffset", "true")], b"");
        client.create_topic(TOPIC, 1);
        send_timer(&mut client, "timer", now_ms() + 61 * HOUR_MS);
        fail_once(&mut client, "g", "retry");
        send_half(&mut client, TOPIC, 0, "p", "half", &[]);
        if expires {
            expire_log(&mut client);
        }
        server.restart();
        let (mut client, mut producer) = (server.client(), server.client());
        assert_ne!(try_end(&mut client, "p", &half, COMMIT, NOT_FROM_CHECK).code, response::SUCCESS);
        join(&mut producer, "p");
        client.update_config("transactionTimeOut=1");
        assert_eq!(next_check(&mut producer).0.key, "half");
        clock.elapse(62 * 3600).expect("the clock moves");
        assert_receives(&mut client, TOPIC, ["timer"]);
        assert_receives(&mut client, "%RETRY%g", ["retry"]);
    }
}

/// The broker remembers a deletion only for a limited time. A copy of a POP checkpoint could outlast that, and then
/// revive a message of a new topic with the same name.
#[test]
fn pop_checkpoints_of_a_deleted_topic_or_group_are_not_carried() {
    let (_server, _clock, mut client) = start("void-pops", "reviveQueueNum=1");
    let revive = uringmq_proto::names::revive_topic("DefaultCluster");
    // The numbers of records in the two system topics where POP checkpoints wait. A copy would add one.
    let ends = |client: &mut Client| [TIMER, &revive].map(|topic| client.bounds(topic, 0).1);
    client.create_topic("Gone", 1);
    for (topic, group) in [("Gone", "kept"), (TOPIC, "gone")] {
        client.create_group(group);
        client.send_many(topic, 0, "", 2);
        // With an invisible time above 120 s (the broker's `DIRECT_MS_MAX`), a checkpoint waits as a timer. With a
        // shorter one, it waits in the revive topic.
        for invisible_ms in [HOUR_MS, 110_000] {
            client.pop_all(&Pop { count: 1, invisible_ms, ..Pop::of(topic, group) }, 1);
        }
    }
    wait_for("the checkpoints", || ends(&mut client) == [2, 2]);
    client.delete_topic("Gone");
    client.delete_group("gone");
    expire_log(&mut client);
    assert_eq!(ends(&mut client), [2, 2]);
}
