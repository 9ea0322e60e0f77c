//! A POP group gets all of its unacknowledged messages again and no others, whatever happens between a pop and its
//! acknowledgement.
//!
//! The group is *owed* those messages. The submodules use the topic `T` and the group `g`, unless they name others.
mod direct;
mod expiry;
mod handles;
mod lifecycle;
mod retries;

use crate::common::Server;
use uringmq_kit::{Client, Pop, Popped, eventually};

/// One revive queue is processed in order, which [`drain`] relies on.
const SETTINGS: &str = "brokerName=broker-a\nshards=2\nreviveQueueNum=1\ntimerPrecisionMs=100";
/// An invisible time that passes only when a test sets the clock to [`LATER_S`].
const LONG_MS: i64 = 600_000;
const LATER_S: i64 = 700;
const NOTHING: [&str; 0] = [];

fn pop<'a>(topic: &'a str, group: &'a str) -> Pop<'a> {
    Pop { invisible_ms: LONG_MS, ..Pop::of(topic, group) }
}

/// An ordered pop of `T` by `g`. A repeated attempt id returns the same messages, so each new pop needs its own.
fn ordered(attempt: &str) -> Pop<'_> {
    Pop { attempt, ..pop("T", "g") }
}

/// Creates a topic of one queue with these messages.
fn fill(client: &mut Client, topic: &str, bodies: &[&str]) {
    client.create_topic(topic, 1);
    let mut end = 0;
    for body in bodies {
        end = client.sent(topic, 0, "", body.as_bytes()).queue_offset + 1;
    }
    client.await_end(topic, 0, end);
}

/// Starts a server whose topic `T` has these messages.
fn start(name: &str, bodies: &[&str]) -> (Server, Client) {
    let server = Server::start(name, SETTINGS);
    let mut client = server.client();
    fill(&mut client, "T", bodies);
    (server, client)
}

/// Pops exactly `count` messages.
fn take(client: &mut Client, pop: &Pop<'_>, count: usize) -> Vec<Popped> {
    let mut all = Vec::new();
    let has_all = eventually(|| {
        all.extend(client.pop(&Pop { count: (count - all.len()) as i32, ..*pop }).messages);
        all.len() == count
    });
    assert!(has_all, "{} of {count} came: {pop:?}", all.len());
    all
}

/// Waits until all messages whose invisible time has expired are revived, by waiting for the revival of a later marker
/// message.
fn await_revivals(client: &mut Client) {
    fill(client, "Marker", &["marker"]);
    take(client, &Pop { invisible_ms: 1100, ..pop("Marker", "marker") }, 1);
    let revived = take(client, &pop("Marker", "marker"), 1);
    client.acked("marker", &revived[0]);
}

/// Pops `count` messages, lets their invisible time expire, and waits until they are in the retry topic.
fn fail(client: &mut Client, topic: &str, group: &str, count: usize) {
    for popped in take(client, &pop(topic, group), count) {
        client.change_invisible(group, &popped, 1);
    }
    await_revivals(client);
}

/// Pops all messages that are currently visible to the group, and returns their bodies sorted.
fn drain(client: &mut Client, topic: &str, group: &str) -> Vec<String> {
    await_revivals(client);
    // After a restart, one pop may return only some of the messages.
    let answers = (0..32).map(|_| client.pop(&pop(topic, group)).bodies());
    let mut bodies: Vec<String> = answers.take_while(|bodies| !bodies.is_empty()).flatten().collect();
    bodies.sort();
    bodies
}
