//! Steps the wall clock while delayed messages are pending. A preloaded library shifts only the broker's view of the
//! time, so nothing else on the machine is affected.
use super::restart::wait_for_end;
use crate::common::{Client, Message, Pull, Server, props};
use uringmq_bench::Clock;

/// Starts a server whose wall clock the test can set. A long delay then elapses exactly when the test wants it to.
pub fn start(name: &str, settings: &str) -> (Server, Clock) {
    let mut server = Server::stopped(name, settings);
    let clock = Clock::make(&server.dir.join("clock")).expect("a clock");
    server.through = clock.command_prefix();
    server.start_stopped();
    (server, clock)
}

fn send(client: &mut Client, topic: &str, property: &str, value: &str, body: &str) {
    client.sent(topic, 0, &props(&[("UNIQ_KEY", body), (property, value)]), body.as_bytes());
}

/// Waits until the topic has `want.len()` messages, asserts that their bodies are `want`, and returns them.
fn await_bodies(client: &mut Client, topic: &str, want: &[&str]) -> Vec<Message> {
    wait_for_end(client, topic, 0, want.len() as i64);
    let all = client.pull(&Pull::at(topic, 0, 0).now()).messages;
    let bodies: Vec<&[u8]> = all.iter().map(|message| message.body.as_slice()).collect();
    assert_eq!(bodies, want.iter().map(|body| body.as_bytes()).collect::<Vec<_>>());
    all
}

fn a_clock_step_blocks_no_delivery(name: &str, settings: &str) {
    let (server, clock) = start(name, settings);
    let mut client = server.client();
    client.create_topic("timed", 1);
    client.create_topic("level", 1);
    // Clock set forward: only the messages that are due at the new time are delivered.
    send(&mut client, "timed", "TIMER_DELAY_SEC", "60", "a minute");
    send(&mut client, "timed", "TIMER_DELAY_SEC", "300", "five minutes");
    send(&mut client, "level", "DELAY", "5", "a minute");
    assert_eq!((client.bounds("timed", 0).1, client.bounds("level", 0).1), (0, 0));
    clock.set(120).expect("set");
    await_bodies(&mut client, "timed", &["a minute"]);
    await_bodies(&mut client, "level", &["a minute"]);
    // Clock set back: a timer keeps its absolute due time, a delay level never waits longer than its delay, and new
    // messages use the new time.
    send(&mut client, "timed", "TIMER_DELAY_MS", "60000", "before");
    send(&mut client, "level", "DELAY", "4", "at once"); // 30 s
    clock.set(0).expect("set");
    await_bodies(&mut client, "level", &["a minute", "at once"]);
    send(&mut client, "timed", "TIMER_DELAY_MS", "2500", "after");
    await_bodies(&mut client, "timed", &["a minute", "after"]);
    // Clock set forward again, past all pending messages.
    clock.set(400).expect("set");
    await_bodies(&mut client, "timed", &["a minute", "after", "before", "five minutes"]);
    send(&mut client, "timed", "TIMER_DELAY_MS", "700", "last");
    send(&mut client, "level", "DELAY", "1", "last");
    await_bodies(&mut client, "timed", &["a minute", "after", "before", "five minutes", "last"]);
    await_bodies(&mut client, "level", &["a minute", "at once", "last"]);
    server.check_healthy(name);
}

#[test]
fn a_clock_step_blocks_no_delivery_on_one_shard() {
    a_clock_step_blocks_no_delivery("clock-1", "shards=1");
}

#[test]
fn a_clock_step_blocks_no_delivery_on_two_shards() {
    a_clock_step_blocks_no_delivery("clock-2", "shards=2");
}
