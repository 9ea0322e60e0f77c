//! Steps the wall clock while messages wait. Durations are unaffected, and dates follow the clock. A preloaded library
//! shifts only the broker's view of the time, so nothing else on the machine is affected.
//!
//! - `clock.set(s)` makes the wall clock wrong by `s` seconds, although no time passes.
//! - `clock.elapse(s)` lets time pass until the broker is `s` seconds ahead of the machine. It takes a total, not an
//!   increment.
//! - A *duration* is a delay level (`DELAY`) or a `TIMER_DELAY_*`. A *date* is a `TIMER_DELIVER_MS`.
use crate::common::Pair;
use crate::common::clock::{reboot, start};
use crate::common::halves::{COMMIT, HALF, end, join, next_check, send_half};
use crate::common::state::bodies;
use crate::common::timers::await_pending_timers;
use uringmq_kit::{Client, eventually, now_ms, props, send_ext, stays};
use uringmq_proto::codes::request;
use uringmq_store::timer::timer_check::TimerCheck;

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;
/// The client timeout, 10,000 hours, exceeds every step of the clock.
const SETTINGS: &str = "recallMessageEnable=true\nchannelExpiredTimeout=36000000000";
/// Two of the default delay levels.
const LEVEL_5_S: i64 = 2;
const LEVEL_30_MIN: i64 = 16;

/// Sends a waiting message to the topic `T`, and returns its recall handle, if any.
fn send(client: &mut Client, body: &str, property: &str, value: i64) -> String {
    let text = props(&[("UNIQ_KEY", &body.replace(' ', "-")), (property, &value.to_string())]);
    client
        .ok(request::SEND_MESSAGE_V2, &send_ext("T", "0", &text, "0"), body.as_bytes())
        .get("recallHandle")
        .unwrap_or_default()
        .to_owned()
}

/// Sends a message for the date that is `seconds` ahead of the machine's clock.
fn send_date(client: &mut Client, body: &str, seconds: i64) -> String {
    send(client, body, "TIMER_DELIVER_MS", now_ms() + seconds * 1000)
}

fn recall(client: &mut Client, handle: &str) {
    client.ok(request::RECALL_MESSAGE, &[("topic", "T"), ("recallHandle", handle)], b"");
}

/// Asserts that `T` gets exactly these bodies, which are sorted. A short timer shows that the wheel is up to date.
#[track_caller]
fn assert_delivered(client: &mut Client, want: &[&str]) {
    let markers = client.bounds("Marker", 0).1;
    client.sent("Marker", 0, &props(&[("TIMER_DELAY_MS", "300")]), b"marker");
    assert!(eventually(|| client.bounds("Marker", 0).1 > markers), "a new timer is not delivered");
    let is_complete = eventually(|| client.bounds("T", 0).1 >= want.len() as i64);
    let mut found = bodies(client, "T");
    found.sort();
    assert_eq!(found, want);
    assert!(is_complete);
}

#[test]
fn a_boot_with_the_clock_ahead_discards_no_open_transaction() {
    let (mut server, clock) = start("clock-boot-half", "transactionCheckInterval=50\ntransactionTimeOut=1");
    let mut client = server.client_with_topic("T", 1);
    send_half(&mut client, "T", 0, "p", "open", &[]);
    assert!(server.stop().success());
    reboot(&server);
    clock.set(YEAR).unwrap();
    let mut client = server.resume();
    join(&mut client, "p");
    assert_eq!(next_check(&mut client).0.key, "open");
}

#[test]
fn a_clock_that_was_set_back_does_not_end_a_delay() {
    let (server, clock) = start("clock-back", SETTINGS);
    let mut client = server.client();
    client.sent("Before", 0, "", b"sets the last store time");
    clock.set(-5).unwrap();
    send(&mut client, "30 min", "DELAY", LEVEL_30_MIN);
    send(&mut client, "5 s", "DELAY", LEVEL_5_S);
    assert!(eventually(|| bodies(&mut client, "T").contains(&"5 s".to_owned())));
    assert!(stays(|| bodies(&mut client, "T") == ["5 s"]));
    clock.elapse(1800).unwrap();
    assert_delivered(&mut client, &["30 min", "5 s"]);
}

/// Every wait lasts 30 minutes. Some begin before the step, and some while the clock is wrong by `error` seconds.
fn durations_ignore(error: i64, shards: u32) {
    let (mut server, clock) = start(&format!("clock-durations{error}"), &format!("{SETTINGS}\nshards={shards}"));
    let mut client = server.client();
    client.sent("Failed", 0, "", b"retry");
    let failed = client.pull_all("Failed", 0, 0, 1).remove(0);
    let mut handles = Vec::new();
    for (when, current_error) in [("a", 0), ("b", error)] {
        clock.set(current_error).unwrap();
        send(&mut client, &format!("{when} level"), "DELAY", LEVEL_30_MIN);
        send(&mut client, &format!("{when} timer"), "TIMER_DELAY_SEC", 1800);
        handles.push(send(&mut client, &format!("{when} recalled"), "TIMER_DELAY_MS", 1_800_000));
        let half = send_half(&mut client, "T", 0, "p", &format!("{when} commit"), &[("TIMER_DELAY_SEC", "1800")]);
        end(&mut client, "p", &half, COMMIT);
        let (delay_level, max_retries) = (LEVEL_30_MIN.to_string(), "16");
        client.send_back(&failed, "g", &delay_level, max_retries);
    }
    recall(&mut client, &handles[0]);
    assert_delivered(&mut client, &[]);
    assert!(server.stop().success());
    clock.set(0).unwrap();
    let mut client = server.resume();
    recall(&mut client, &handles[1]);
    clock.elapse(1500).unwrap();
    assert_delivered(&mut client, &[]);
    assert_eq!(client.bounds("%RETRY%g", 0).1, 0);
    clock.elapse(1800).unwrap();
    assert_delivered(&mut client, &["a commit", "a level", "a timer", "b commit", "b level", "b timer"]);
    assert!(eventually(|| client.bounds("%RETRY%g", 0).1 == 2));
    // This property is only for the broker's own use while a timer waits. Consumers must not see it.
    assert!(client.pull_all("T", 0, 0, 6).iter().all(|message| message.prop("TIMER_SKEW_MS").is_none()));
}

#[test]
fn a_step_forward_changes_no_duration() {
    durations_ignore(HOUR, 8);
    durations_ignore(YEAR, 1);
}

#[test]
fn a_step_back_changes_no_duration() {
    durations_ignore(-5, 1);
    durations_ignore(-HOUR, 2);
    durations_ignore(-YEAR, 1);
}

#[test]
fn dates_follow_the_clock_both_ways_and_across_a_kill() {
    let (mut server, clock) = start("clock-dates", &format!("{SETTINGS}\nshards=2"));
    let mut client = server.client();
    send(&mut client, "duration", "TIMER_DELAY_SEC", 3 * HOUR / 4);
    send_date(&mut client, "1st", HOUR / 2);
    send_date(&mut client, "3rd", 2 * HOUR);
    let early = send_date(&mut client, "recalled early", HOUR / 2);
    let late = send_date(&mut client, "recalled late", 2 * HOUR);
    recall(&mut client, &early);
    clock.set(HOUR).unwrap();
    assert_delivered(&mut client, &["1st"]);
    recall(&mut client, &late);
    clock.set(0).unwrap();
    send_date(&mut client, "2nd", HOUR / 2);
    assert_delivered(&mut client, &["1st"]);
    clock.set(-YEAR).unwrap();
    clock.elapse(3 * HOUR).unwrap();
    assert_delivered(&mut client, &["1st", "duration"]);
    server.kill();
    clock.set(-2 * HOUR).unwrap();
    let mut client = server.resume();
    assert_delivered(&mut client, &["1st", "2nd", "duration"]);
    clock.set(0).unwrap();
    assert_delivered(&mut client, &["1st", "2nd", "3rd", "duration"]);
    await_pending_timers(&mut client, "T", 0);
}

#[test]
fn a_promoted_slave_with_another_clock_keeps_durations_and_follows_its_own_for_dates() {
    let mut pair = Pair::start("clock-failover", SETTINGS, "");
    let mut client = pair.master.client_with_topic("T", 1);
    send(&mut client, "level", "DELAY", LEVEL_30_MIN);
    send(&mut client, "timer", "TIMER_DELAY_SEC", 1800);
    send_date(&mut client, "date", 1800);
    client.sent("T", 0, "", b"copied");
    let mut slave = pair.slave.client();
    assert!(eventually(|| slave.has_topic("T") && slave.bounds("T", 0).1 == 1));
    pair.master.kill();
    assert!(pair.slave.stop().success());
    let clock = pair.slave.use_clock();
    clock.set(HOUR).unwrap();
    let mut client = pair.slave.promote();
    assert_delivered(&mut client, &["copied", "date"]);
    clock.elapse(1800).unwrap();
    assert_delivered(&mut client, &["copied", "date", "level", "timer"]);
}

#[test]
fn a_changed_level_gives_a_waiting_message_the_shorter_delay_also_after_a_step() {
    let (mut server, clock) = start("clock-levels", &format!("{SETTINGS}\nmessageDelayLevel=2h 30m 30m"));
    let mut client = server.client();
    clock.set(HOUR).unwrap();
    for (level, body) in (1..).zip(["lowered", "raised", "removed"]) {
        send(&mut client, body, "DELAY", level);
    }
    assert!(server.stop().success());
    clock.set(0).unwrap();
    server.settings = server.settings.replace("2h 30m 30m", "30m 2h");
    let mut client = server.resume();
    clock.elapse(1500).unwrap();
    assert_delivered(&mut client, &[]);
    clock.elapse(1800).unwrap();
    assert_delivered(&mut client, &["lowered", "raised", "removed"]);
}

/// The *read time* says up to when a master has delivered its timers, and a slave polls it with
/// `GET_TIMER_CHECK_POINT`. A promoted Apache slave skips the timers whose wall time is before it.
#[test]
fn the_polled_read_time_is_before_a_timer_from_a_clock_that_was_behind() {
    // The polled time changes only when the progress is saved.
    let (mut server, clock) = start("clock-polled", &format!("{SETTINGS}\ntimerFlushIntervalMs=100"));
    let mut client = server.client();
    clock.set(-HOUR).unwrap();
    let due_ms = now_ms() - HOUR * 1000 / 2;
    send(&mut client, "timer", "TIMER_DELAY_SEC", HOUR / 2);
    await_pending_timers(&mut client, "T", 1);
    assert!(server.stop().success());
    server.await_log("would shift the timers");
    clock.set(0).unwrap();
    let mut client = server.resume();
    let mut read_ms = || TimerCheck::decode(&client.ok(request::GET_TIMER_CHECK_POINT, &[], b"").body).read_ms;
    assert!(stays(|| read_ms() < due_ms));
    clock.elapse(HOUR / 2 + 10).unwrap();
    assert!(eventually(|| read_ms() > due_ms + HOUR * 1000));
}

#[test]
fn a_timer_survives_a_month_of_downtime() {
    // Retention must not delete the timer's segment: there are no hours for deleting, and segments last 1,000 hours.
    let (mut server, clock) = start("clock-downtime", "deleteWhen=;\nfileReservedTime=1000");
    let mut client = server.client();
    send(&mut client, "on the wheel", "TIMER_DELAY_SEC", HOUR);
    await_pending_timers(&mut client, "T", 1);
    assert!(server.stop().success());
    clock.elapse(30 * 24 * HOUR).unwrap();
    server.start_stopped();
    assert_delivered(&mut server.client(), &["on the wheel"]);
}

#[test]
fn no_clock_changes_the_age_of_a_transaction() {
    let settings =
        format!("{SETTINGS}\ntransactionTimeOut=600000\ntransactionCheckInterval=100\ntransactionCheckMax=9999");
    let (server, clock) = start("clock-transactions", &settings);
    let mut client = server.client();
    let mut producer = server.client();
    join(&mut producer, "p");
    // The born time of this one is years in the past.
    client.sent("T", 0, &props(&[("UNIQ_KEY", "open"), ("TRAN_MSG", "true"), ("PGROUP", "p")]), b"open");
    let immune = send_half(&mut client, "T", 0, "p", "immune", &[("CHECK_IMMUNITY_TIME_IN_SECONDS", "900")]);
    for error in [-HOUR, YEAR] {
        clock.set(error).unwrap();
        assert!(stays(|| client.bounds(HALF, 0).1 == 2), "checked early");
    }
    end(&mut client, "p", &immune, COMMIT);
    assert_eq!(client.bounds("TRANS_CHECK_MAX_TIME_TOPIC", 0).1, 0);
    clock.set(-YEAR).unwrap();
    clock.elapse(601).unwrap();
    assert_eq!(next_check(&mut producer).0.key, "open");
}
