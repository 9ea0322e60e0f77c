//! Damage to the files that are derived from the commit log: queues, key index, compacted files and timer files.
//!
//! A broker must notice such damage at its start, at a read or in a *scrub*, its periodic verification of its files,
//! and then rebuild the file. Consumers must get the same messages as without the damage.
mod compacted;
mod queues;
mod timers;

use crate::common::Server;
use crate::common::files::files_in;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Message, Pull, texts, until};
use uringmq_proto::codes::response;

/// Settings for a scrub every second, at full speed.
const SCRUB: &str = "scrubIntervalSeconds=1\nscrubBytesPerSecond=1000000000";

fn first_file(store: &Path, dir: &str) -> PathBuf {
    files_in(&store.join(dir)).into_iter().next().expect(dir)
}

/// Stops the server, lets `damage` change its store, and starts it.
fn restart(server: &mut Server, damage: impl FnOnce(&Path)) -> Client {
    assert!(server.stop().success());
    damage(&server.store());
    server.resume()
}

/// Consumes a queue as a client does: it retries after an error, and otherwise continues where the broker says.
fn consume(client: &mut Client, mut pull: Pull<'_>) -> Vec<Message> {
    let (end, mut all) = (client.bounds(pull.topic, pull.queue).1, Vec::new());
    while pull.offset < end {
        let pulled = until("a pull", || Some(client.pull(&pull.now())).filter(|it| it.code != response::SYSTEM_ERROR));
        assert!(pulled.next > pull.offset, "at {}: {pulled:?}", pull.offset);
        pull.offset = pulled.next;
        all.extend(pulled.messages);
    }
    all
}

fn bodies_of(client: &mut Client, pull: Pull<'_>) -> Vec<String> {
    texts(&consume(client, pull))
}

fn bodies(client: &mut Client, topic: &str) -> Vec<String> {
    bodies_of(client, Pull::at(topic, 0, 0))
}

/// The bodies of [`Client::send_many`].
fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}
