//! Messages that must outlive their segment. Those of the topic `Filler` only make the log grow.
use std::ops::Range;
use uringmq_kit::{Client, Message, wait_for};
use uringmq_proto::codes::response;

pub(crate) const SEGMENT_BYTES: u64 = 1 << 20;
/// Retention runs often, and deletes nothing until a test asks for it.
pub(crate) const SETTINGS: &str = "mappedFileSizeCommitLog=1048576\ncleanResourceInterval=100\ndeleteWhen=;\n\
                                   deleteCommitLogFilesInterval=0\ndiskMaxUsedSpaceRatio=95";

/// Sends messages whose bodies are their offsets, followed by `bytes` spaces.
pub(crate) fn send_numbered(client: &mut Client, topic: &str, offsets: Range<i64>, bytes: usize) {
    for offset in offsets {
        let body = format!("{offset}{}", " ".repeat(bytes));
        assert_eq!(client.sent(topic, 0, "", body.as_bytes()).queue_offset, offset);
    }
}

pub(crate) fn assert_numbered(messages: &[Message], offsets: Range<i64>) {
    let found = messages.iter().map(|message| (message.queue_offset, message.text().trim().parse().unwrap()));
    assert_eq!(Vec::from_iter(found), Vec::from_iter(offsets.map(|offset| (offset, offset))));
}

/// Asserts that queue 0 has exactly the messages of [`send_numbered`] at these offsets.
pub(crate) fn assert_has(client: &mut Client, topic: &str, offsets: Range<i64>) {
    assert_eq!(client.bounds(topic, 0), (offsets.start, offsets.end), "{topic}");
    assert_numbered(&client.pull_all(topic, 0, offsets.start, offsets.clone().count()), offsets);
}

/// Creates the group, and commits its offset in queue 0.
pub(crate) fn consume_to(client: &mut Client, group: &str, topic: &str, offset: i64) {
    client.create_group(group);
    assert_eq!(client.commit(group, topic, 0, offset).code, response::SUCCESS);
}

/// Closes the active segment, and returns an offset of the log at which all earlier messages have left.
pub(crate) fn close_segment(client: &mut Client) -> u64 {
    let end = client.log_range().end;
    (0..2).for_each(|_| drop(client.sent("Filler", 0, "", &vec![7; 600_000])));
    end
}

/// Waits until the log begins at `end` or later, and the queues have been trimmed to that.
pub(crate) fn await_deletion(client: &mut Client, end: u64) {
    wait_for("the deletion of the segments", || client.log_range().start >= end);
    client.ok(uringmq_proto::codes::request::CLEAN_EXPIRED_CONSUMEQUEUE, &[], b"");
}

/// Lets all present segments expire by the size of the log.
pub(crate) fn expire(client: &mut Client) {
    let end = close_segment(client);
    client.update_config(&format!("commitLogBytesMax={SEGMENT_BYTES}"));
    await_deletion(client, end);
    client.update_config("commitLogBytesMax=0");
}
