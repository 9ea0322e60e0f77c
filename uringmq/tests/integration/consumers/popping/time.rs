//! A step of the broker's clock, or a wrong clock at a client, changes no duration.
use super::{HOUR_S, NOTHING, fill, pop, settings};
use crate::common::{Server, clock, lite_consumer};
use uringmq_kit::{Client, Pop, eventually, now_ms, stays};
use uringmq_proto::codes::response;

const DAY_S: i64 = 24 * HOUR_S;

#[derive(Clone, Copy, PartialEq)]
enum AfterStep {
    KeepRunning,
    Restart,
}

/// Returns once every message whose invisible time is over has been revived.
fn await_revivals(client: &mut Client) {
    fill(client, "Marker", 1, 1);
    client.pop_all(&Pop { invisible_ms: 0, ..pop("Marker", 1) }, 1);
    let revived = client.pop_all(&pop("Marker", 1), 1);
    client.acked("g", &revived[0]);
}

/// The checkpoint of "Direct" goes straight to the revive topic, and that of "Timed" through the timers. Each kind has
/// one pop before the step and one after it.
fn invisible_times_hold(name: &str, step_s: i64, after_step: AfterStep) {
    let (mut server, clock) = clock::start(name, &settings(2));
    let mut client = server.client();
    let fifo = Pop { attempt: "first", ..pop("Fifo", 2) };
    let kinds = [Pop { invisible_ms: 120_000, ..pop("Direct", 2) }, pop("Timed", 2), fifo];
    for kind in &kinds {
        fill(&mut client, kind.topic, 2, 2);
    }
    let before = kinds.map(|kind| client.pop_all(&Pop { queue: 0, ..kind }, 2));
    clock.set(step_s).unwrap();
    let after = kinds.map(|kind| client.pop_all(&Pop { queue: 1, ..kind }, 2));
    let pop_ms: i64 = after[0][0].handle.split(' ').nth(1).unwrap().parse().unwrap();
    assert!((pop_ms - now_ms() - step_s * 1000).abs() < HOUR_S * 1000, "popTime is wall time");
    if after_step == AfterStep::Restart {
        client = server.restart();
    }
    for batch in before.iter().chain(&after) {
        assert_eq!(
            client.try_change("g", &batch[0], 600_000, &[("strict", "true")]).code,
            response::SUCCESS,
            "{batch:?}"
        );
        client.acked("g", &batch[0]);
    }
    let again = [pop("Direct", 2), pop("Timed", 2), Pop { attempt: "second", ..fifo }];
    await_revivals(&mut client);
    for kind in &again {
        assert_eq!(client.pop(kind).bodies(), NOTHING, "{kind:?}");
    }
    clock.elapse(HOUR_S + 1).unwrap();
    for batch in before.iter().chain(&after) {
        let late = client.try_change("g", &batch[1], 600_000, &[("strict", "true")]);
        assert_eq!(late.code, response::NO_MESSAGE, "{batch:?}");
    }
    await_revivals(&mut client);
    for topic in ["Direct", "Timed"] {
        assert_eq!(client.pop(&pop(topic, 32)).bodies(), ["1", "1"], "{topic}");
    }
    for queue in [0, 1] {
        assert_eq!(client.pop(&Pop { queue, ..again[2] }).bodies(), ["1"]);
    }
}

#[test]
fn a_step_back_lengthens_no_invisible_time() {
    invisible_times_hold("popping-back", -DAY_S, AfterStep::KeepRunning);
}

#[test]
fn a_step_forward_shortens_no_invisible_time() {
    invisible_times_hold("popping-forward", 2 * DAY_S, AfterStep::KeepRunning);
}

#[test]
fn a_step_back_and_a_restart_lengthen_no_invisible_time() {
    invisible_times_hold("popping-back-restart", -DAY_S, AfterStep::Restart);
}

#[test]
fn a_step_forward_and_a_restart_shorten_no_invisible_time() {
    invisible_times_hold("popping-forward-restart", 2 * DAY_S, AfterStep::Restart);
}

#[test]
fn a_step_ends_neither_a_long_poll_nor_the_limit_on_messages_in_flight() {
    let limit = "enablePopMessageThreshold=true\npopInflightMessageThreshold=0";
    let (server, clock) = clock::start("popping-poll", &format!("{}\n{limit}", settings(1)));
    let (mut client, mut waiter) = (server.client(), server.client());
    fill(&mut client, "T", 1, 2);
    let first = client.pop_all(&pop("T", 1), 1);
    let opaque = waiter.ask_pop(&Pop { poll_ms: 600_000, ..pop("T", 1) });
    client.await_polling("T", "g", -1, 1);
    clock.set(DAY_S).unwrap();
    assert_eq!(client.pop(&Pop { poll_ms: 100, ..pop("T", 1) }).bodies(), NOTHING);
    assert_eq!(client.polling("T", "g", -1), 1);
    client.acked("g", &first[0]);
    assert_eq!(waiter.popped(opaque, "g").bodies(), ["1"]);
}

#[test]
fn a_client_whose_clock_is_behind_can_poll() {
    let server = Server::start("popping-born", &settings(1));
    let (mut client, mut waiter) = (server.client(), server.client());
    fill(&mut client, "T", 1, 1);
    let behind = Pop { born_ms: now_ms() - DAY_S * 1000, poll_ms: 600_000, ..pop("T", 1) };
    assert_eq!(waiter.pop(&behind).bodies(), ["0"]);
    let opaque = waiter.ask_pop(&behind);
    client.await_polling("T", "g", -1, 1);
    client.sent("T", 0, "", b"new");
    assert_eq!(waiter.popped(opaque, "g").bodies(), ["new"]);
}

#[test]
fn deleting_a_group_after_a_step_back_ends_its_earlier_pops_and_no_later_ones() {
    let (server, clock) = clock::start("popping-deleted", &settings(2));
    let mut client = server.client();
    fill(&mut client, "T", 1, 2);
    assert_eq!(client.pop(&pop("T", 1)).bodies(), ["0"]);
    clock.set(-DAY_S).unwrap();
    client.delete_group("g");
    clock.set(-2 * DAY_S).unwrap();
    assert_eq!(client.pop(&pop("T", 1)).bodies(), ["1"]);
    clock.set(0).unwrap();
    clock.elapse(HOUR_S + 1).unwrap();
    await_revivals(&mut client);
    assert_eq!(client.pop(&pop("T", 32)).bodies(), ["1"]);
}

/// The lite topics of "P" expire after 10 minutes, and those of "Brief" after one.
#[test]
fn lite_topics_expire_by_elapsed_time() {
    for step_s in [DAY_S, -DAY_S] {
        let settings = format!("{}\nminLiteTTl=0\nliteTtlCheckInterval=100", settings(2));
        let (mut server, clock) = clock::start(&format!("popping-lite-expiry{step_s}"), &settings);
        let mut client = lite_consumer::prepare(&server);
        client.create_topic_with("Brief", "1", "+message.type=LITE,+lite.topic.expiration=1");
        client.sent("Brief", 0, &lite_consumer::of_lite("a"), b"brief");
        lite_consumer::send(&mut client, "a", 0);
        assert_eq!(client.bounds("%LMQ%$Brief$a", 0).1, 1);
        clock.set(step_s).unwrap();
        clock.elapse(120).unwrap();
        assert!(eventually(|| client.bounds("%LMQ%$Brief$a", 0).1 == 0));
        assert_eq!(client.bounds("%LMQ%$P$a", 0).1, 1);
        assert!(server.stop().success());
        clock::reboot(&server);
        clock.set(3 * DAY_S).unwrap();
        let mut client = server.resume();
        assert!(stays(|| client.bounds("%LMQ%$P$a", 0).1 == 1), "a reboot into a clock that is ahead");
    }
}
