//! Gives a new store the past of an old one, for both rigs.
//!
//! Two queues are busy for more than one queue file. The rig then lets those segments expire. A long stretch of log
//! follows in which nothing waits. One of the queues stays idle, and the other gets a message at the very end.
//!
//! That stretch is the *settled log*. A start has no reason to read it, so one that does exceeds the bound in
//! [`crate::starts`].
use super::clients::{Fields, Link};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::{Outgoing, topic_header};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::message::{parse_offset_id, prop, push_property};
use uringmq_security::signature::Credentials;

const CALL_MAX: Duration = Duration::from_secs(60);
const BUSY_TOPIC: &str = "OnceBusy";
const BUSY_LIGHT_QUEUE: &str = "%LMQ%OnceBusy";
const FILLER_TOPIC: &str = "Filler";
const QUEUE_ENTRY_BYTES: u64 = 20;
/// Four such records nearly fill the smallest segment, of 256 KiB. A scan skips the padding at a segment's end, so
/// much padding would let a needless scan read too little to be noticed.
const SETTLED_BODY_BYTES: u64 = 63 << 10;

/// Whether retention has removed the first file of the queue that stays idle.
pub(crate) fn has_expired_queue_file(store: &Path) -> bool {
    let queue = store.join("consumequeue").join(BUSY_TOPIC).join("0");
    queue.exists() && !queue.join(format!("{:020}", 0)).exists()
}

/// The client that writes a store's past.
pub(crate) struct Filler {
    link: Link,
    user: Option<Credentials>,
}

impl Filler {
    pub(crate) fn connect(master: SocketAddr, user: Option<Credentials>) -> Result<Filler, BenchError> {
        Ok(Filler { link: Link::connect_within(master, CALL_MAX)?, user })
    }

    pub(crate) fn call(&mut self, code: i32, ext: &Fields<'_>, body: &[u8]) -> Result<OwnedCommand, BenchError> {
        match &self.user {
            Some(user) => self.link.succeed(code, &user.sign(ext, body), body),
            None => self.link.succeed(code, ext, body),
        }
    }

    /// Returns the message's log offset.
    pub(crate) fn send(&mut self, topic: &str, queue: u32, properties: &str, body: &[u8]) -> Result<u64, BenchError> {
        let code = request::SEND_MESSAGE_V2;
        let message = Outgoing { topic, half: false, queue, properties, body, batch: false };
        let place = self.call(code, &message.header().ext(code), body)?.get("msgId").and_then(parse_offset_id);
        place.map(|(_, phy)| phy).ok_or_else(|| BenchError::Answer { what: "a send", why: "no valid msgId".to_owned() })
    }

    /// Sends `count` messages that nobody consumes. Returns the log offset of the last.
    pub(crate) fn fill(&mut self, count: u64, body_bytes: u64) -> Result<u64, BenchError> {
        let body = vec![b'x'; body_bytes as usize];
        self.call(request::UPDATE_AND_CREATE_TOPIC, &topic_header(FILLER_TOPIC, 1).ext(), b"")?;
        (0..count).try_fold(0, |_, _| self.send(FILLER_TOPIC, 0, "", &body))
    }

    /// Takes two queues into their second file, and also a light queue if the broker has those.
    pub(crate) fn write_busy_queues(&mut self, queue_file_bytes: u64) -> Result<(), BenchError> {
        self.call(request::UPDATE_AND_CREATE_TOPIC, &topic_header(BUSY_TOPIC, 2).ext(), b"")?;
        let mut in_light_queue = String::new();
        push_property(&mut in_light_queue, prop::INNER_MULTI_DISPATCH, BUSY_LIGHT_QUEUE);
        // One message more than a file has entries.
        for _ in 0..=queue_file_bytes / QUEUE_ENTRY_BYTES {
            self.send(BUSY_TOPIC, 0, &in_light_queue, b"busy")?;
            self.send(BUSY_TOPIC, 1, "", b"busy")?;
        }
        Ok(())
    }

    /// Writes at least `bytes` of log that no start needs. Returns the log offset of its last record.
    pub(crate) fn write_settled_log(&mut self, bytes: u64) -> Result<u64, BenchError> {
        self.fill(bytes.div_ceil(SETTLED_BODY_BYTES), SETTLED_BODY_BYTES)?;
        self.send(BUSY_TOPIC, 1, "", b"late")
    }
}
