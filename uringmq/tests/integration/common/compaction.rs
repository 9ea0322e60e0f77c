//! A compaction topic, which keeps the newest message of each key after retention has deleted its segments. Messages
//! to the topic `Filler` only make the log grow, so that there is something to delete.
use super::files::files_in;
use std::path::{Path, PathBuf};
use uringmq_kit::{Client, Message, Pull, eventually, props};
use uringmq_proto::codes::response;
pub(crate) const TOPIC: &str = "State";
pub(crate) const SEGMENT_BYTES: usize = 1 << 20;
/// Retention runs often, and deletes nothing before [`expire`].
pub(crate) const SETTINGS: &str = "brokerName=broker-a\nshards=2\nmappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\ndeleteWhen=;\n\
                        deleteCommitLogFilesInterval=0\ndiskMaxUsedSpaceRatio=95\nenablePropertyFilter=true";
pub(crate) const NEWEST: [&str; 3] = ["1 b=2", "3 c=4", "4 a=5"];

pub(crate) fn create(client: &mut Client, queues: &str) {
    client.create_topic_with(TOPIC, queues, "+cleanup.policy=COMPACTION");
    client.create_topic("Filler", 1);
}

pub(crate) fn put(client: &mut Client, queue: i32, key: &str, body: &str) {
    client.sent(TOPIC, queue, &props(&[("KEYS", key), ("TAGS", key), ("value", body)]), body.as_bytes());
}

/// Whether the path of any file in `dir` ends with `ending`.
pub(crate) fn has_file(dir: &Path, ending: &str) -> bool {
    files_in(dir).iter().any(|path| path.to_string_lossy().ends_with(ending))
}

/// Adds filler messages and caps the commit log's size, so that retention deletes every segment that holds an earlier
/// message.
pub(crate) fn begin_expiry(client: &mut Client) {
    (0..4).for_each(|_| drop(client.sent("Filler", 0, "", &vec![7; SEGMENT_BYTES / 2])));
    client.update_config(&format!("commitLogBytesMax={}", 2 * SEGMENT_BYTES));
}

/// Whether the commit log starts among the filler messages of [`begin_expiry`], and no compaction pass is pending.
pub(crate) fn is_expired(client: &mut Client, store: &Path) -> bool {
    let (min, max) = client.bounds("Filler", 0);
    let is_compacted = |queue: &PathBuf| !has_file(queue, ".new") && files_in(queue).len() == 1;
    min > 0 && min >= max - 3 && files_in(&store.join("compacted").join(TOPIC)).iter().all(is_compacted)
}

/// Expires all messages of [`TOPIC`] from the commit log, and waits until they are compacted.
pub(crate) fn expire(client: &mut Client, store: &Path) {
    begin_expiry(client);
    assert!(eventually(|| is_expired(client, store)), "{:?}", client.bounds("Filler", 0));
    client.update_config("commitLogBytesMax=0");
}

/// Pulls a whole queue, as a new consumer would. `filter` sets the subscription of each pull.
pub(crate) fn read_by(
    client: &mut Client,
    queue: i32,
    filter: impl Fn(Pull<'static>) -> Pull<'static>,
) -> Vec<Message> {
    let (mut at, max) = client.bounds(TOPIC, queue);
    let mut messages = Vec::new();
    while at < max {
        let pulled = client.pull(&filter(Pull::at(TOPIC, queue, at).now()));
        assert!(pulled.next > at && pulled.code != response::PULL_OFFSET_MOVED, "at {at}: {pulled:?}");
        at = pulled.next;
        messages.extend(pulled.messages);
    }
    messages
}

pub(crate) fn shown(messages: &[Message]) -> Vec<String> {
    let text = |m: &Message| format!("{} {}={}", m.queue_offset, m.prop("KEYS").unwrap_or(""), m.text());
    messages.iter().map(text).collect()
}

pub(crate) fn read(client: &mut Client, queue: i32) -> Vec<String> {
    shown(&read_by(client, queue, |pull| pull))
}

/// Sends five messages with three keys. [`NEWEST`] lists the newest message of each key.
pub(crate) fn put_some(client: &mut Client) {
    for (key, body) in &[("a", "1"), ("b", "2"), ("a", "3"), ("c", "4"), ("a", "5")] {
        put(client, 0, key, body);
    }
}
