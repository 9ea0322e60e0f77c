//! Compares and copies the state of a compaction topic: the newest message of each key. Between groups, the later
//! store time wins.
//!
//! `drain` counts the keys that a group still *owes*: those whose newest message the remaining groups lack.
//! `copyMetadata --withState` sends them. A message without a body is a *tombstone*, which deletes its key.
//!
//! A [`Holdings`] stands for one broker group: `broker` is the replica to ask, and `topics` has its topics.
use super::table::Holdings;
use crate::cluster::messages::Message;
use crate::cluster::reader::{Reader, Start};
use crate::cluster::sending::Sender;
use crate::cluster::{Cluster, Outcome, attributes};
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use uringmq_proto::message::prop;

/// How often in a row a producer may overtake the copy of one key.
const RACES_MAX: usize = 100;

impl Holdings {
    pub(super) fn has_compacted_topic(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(attributes::is_compacted)
    }
}

/// Identifies a message of a key, without holding its body.
#[derive(PartialEq)]
struct Version {
    stored_ms: i64,
    queue: i32,
    offset: i64,
    /// The hash of the body; `None` for a tombstone.
    content: Option<u64>,
}

impl Version {
    fn of(message: &Message) -> Self {
        let body = &message.stored_body;
        let content = (!body.is_empty()).then(|| BuildHasherDefault::<DefaultHasher>::new().hash_one(body));
        Version { stored_ms: message.stored_ms, queue: message.queue, offset: message.offset, content }
    }
}

/// Compaction keeps every message without a key, so such a message gets a key that no producer can use.
fn key_of(message: &Message) -> String {
    let made = || format!("\u{1}{:?}{:?}", message.property(prop::UNIQ_KEY), Version::of(message).content);
    message.property(prop::KEYS).map_or_else(made, str::to_owned)
}

fn reader<'a>(cluster: &'a Cluster, topic: &'a str, groups: &[&Holdings]) -> Outcome<Reader<'a>> {
    let mut reader = Reader::new(cluster, topic);
    for group in groups.iter().filter(|group| group.has_compacted_topic(topic)) {
        for queue in 0..group.topics[topic].read_queue_nums {
            reader.open(&group.broker, queue, Start::First)?;
        }
    }
    Ok(reader)
}

/// The state of a topic on some groups.
struct State<'a> {
    reader: Reader<'a>,
    /// The newest message that was read of each key.
    newest: HashMap<String, Version>,
}

impl<'a> State<'a> {
    fn read(cluster: &'a Cluster, topic: &'a str, groups: &[&Holdings]) -> Outcome<Self> {
        let mut state = State { reader: reader(cluster, topic, groups)?, newest: HashMap::new() };
        state.catch_up(drop)?;
        Ok(state)
    }

    /// Reads the messages that have arrived since the last call, and passes each to `each`.
    fn catch_up(&mut self, mut each: impl FnMut(Message)) -> Outcome<()> {
        while let Some(message) = self.reader.read()? {
            self.newest.insert(key_of(&message), Version::of(&message));
            each(message);
        }
        Ok(())
    }

    /// Whether `version` is newer and differs. A tombstone is not needed for a key that these groups do not have.
    fn lacks(&self, key: &str, version: &Version) -> bool {
        match self.newest.get(key) {
            Some(own) => own.content != version.content && own.stored_ms < version.stored_ms,
            None => version.content.is_some(),
        }
    }

    /// Sends a copy of `message`, without hiding a newer value. The caller has just called [`State::catch_up`].
    ///
    /// A producer may write the key between that call and the copy. The copy, with its older value, would then be the
    /// key's last message. So this reads on to the end, and if it finds such a write before the copy, copies that too.
    fn send(&mut self, sender: &Sender<'_>, mut message: Message) -> Outcome<()> {
        let key = key_of(&message);
        for _ in 0..RACES_MAX {
            let sent = sender.send_state(&message)?;
            sent.confirmed()?;
            let mut producers_write = None;
            let mut is_copy_last = false;
            self.catch_up(|read| {
                if key_of(&read) == key {
                    is_copy_last =
                        read.broker == sent.broker && read.queue == sent.queue && Some(read.offset) == sent.offset;
                    if !is_copy_last {
                        producers_write = Some(read);
                    }
                }
            })?;
            if !is_copy_last {
                // A producer has written the key after the copy.
                return Ok(());
            }
            let Some(hidden_by_copy) = producers_write else { return Ok(()) };
            message = hidden_by_copy;
        }
        Err(format!("key {key} changes faster than it can be copied, and has an old value until its next change")
            .into())
    }
}

/// Counts the keys whose newest message is on `source`, and on none of `others`.
pub(super) fn count_owed(cluster: &Cluster, topic: &str, source: &Holdings, others: &[&Holdings]) -> Outcome<usize> {
    let ours = State::read(cluster, topic, &[source])?;
    let theirs = State::read(cluster, topic, others)?;
    Ok(ours.newest.iter().filter(|(key, version)| theirs.lacks(key, version)).count())
}

/// Sends the messages that [`count_owed`] counts to `target`, which is one of `others`. Returns their number.
///
/// A [`State`] holds no bodies, so the sources are read twice: to find each key's newest message, and to send it.
pub(super) fn copy(
    cluster: &Cluster,
    topic: &str,
    sources: &[&Holdings],
    target: &Holdings,
    others: &[&Holdings],
) -> Outcome<usize> {
    let ours = State::read(cluster, topic, sources)?;
    let mut theirs = State::read(cluster, topic, others)?;
    let config = &target.topics[topic];
    let queues = config.write_queue_nums.min(config.read_queue_nums).max(1);
    let mut messages = reader(cluster, topic, sources)?;
    let mut copied = 0;
    while let Some(message) = messages.read()? {
        let key = key_of(&message);
        let version = Version::of(&message);
        if ours.newest.get(&key) != Some(&version) || !theirs.lacks(&key, &version) {
            continue;
        }
        // A producer may have written the key since `theirs` was last read.
        theirs.catch_up(drop)?;
        if theirs.lacks(&key, &version) {
            // Each queue is compacted on its own, so the copy must follow the key's older message.
            let queue = theirs.newest.get(&key).unwrap_or(&version).queue % queues;
            theirs.send(&Sender::to_queue(cluster, topic, target.broker.clone(), queue), message)?;
            copied += 1;
        }
    }
    Ok(copied)
}
