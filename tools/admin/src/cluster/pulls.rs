//! The pull request by which scans and readers get the messages of one queue.
use super::filter::has_tag;
use super::messages::Message;
use super::read_ahead::QUEUE_BYTES_MAX;
use super::{Broker, Cluster, Fields, Outcome, number};
use std::time::Duration;
use uringmq_proto::body::bulk::ANY_QUEUE;
use uringmq_proto::body::heartbeat::{EXPRESSION_TAG, SUB_ALL};
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::headers::pull::{PullMessage, pull_flag};
use uringmq_proto::names::TOOLS_CONSUMER;

/// A pull that commits nothing.
pub(super) struct Pull<'a> {
    pub broker: &'a Broker,
    pub topic: &'a str,
    pub queue: i32,
    pub offset: i64,
    /// The most messages that are wanted. A broker may return fewer, though it has more.
    pub most: i64,
    pub group: &'a str,
    /// The tag filter expression, such as `A || B` or `*`.
    pub tags: &'a str,
    /// Whether a UringMQ broker is also to serve a queue beyond `readQueueNums`.
    pub any_queue: bool,
}

pub(super) struct Pulled {
    pub messages: Vec<Message>,
    pub next: i64,
    pub is_at_end: bool,
    /// The queue has messages, but the group's rate limit let none pass in time.
    pub is_held_back: bool,
    /// The offset had expired or was reset, and `next` is another.
    pub is_moved: bool,
}

impl<'a> Pull<'a> {
    /// A pull of messages with any tag, from any queue, for no application's group.
    pub(super) fn of_tool(broker: &'a Broker, (topic, queue): (&'a str, i32), offset: i64, most: i64) -> Self {
        Pull { broker, topic, queue, offset, most, group: TOOLS_CONSUMER, tags: SUB_ALL, any_queue: true }
    }

    /// Calls `send` with the request's fields. A broker that has no message may hold the request for `hold`.
    pub(super) fn with_fields<T>(&self, hold: Duration, send: impl FnOnce(&Fields<'_>) -> T) -> T {
        let header = PullMessage {
            consumer_group: self.group,
            topic: self.topic,
            queue_id: self.queue,
            queue_offset: self.offset,
            max_msg_nums: self.most.try_into().unwrap_or(i32::MAX),
            sys_flag: pull_flag::SUBSCRIPTION | if hold.is_zero() { 0 } else { pull_flag::SUSPEND },
            commit_offset: 0,
            suspend_timeout_ms: hold.as_millis() as i64,
            subscription: Some(self.tags),
            sub_version: 0,
            expression_type: Some(EXPRESSION_TAG),
            max_msg_bytes: Some(QUEUE_BYTES_MAX as i32),
            request_source: None,
            proxy_forward_client_id: None,
            lite_topic: None,
        };
        let mut ext = header.ext();
        ext.extend(self.any_queue.then(|| (ANY_QUEUE, true.into())));
        send(&ext)
    }
}

impl Cluster {
    /// Pulls without waiting for new messages.
    pub(super) fn pull(&self, pull: &Pull<'_>) -> Outcome<Pulled> {
        let call = |ext: &Fields<'_>| self.call(&pull.broker.address, request::PULL_MESSAGE, ext, b"");
        self.decode_pulled(pull, &pull.with_fields(Duration::ZERO, call)?)
    }

    pub(super) fn decode_pulled(&self, pull: &Pull<'_>, answer: &OwnedCommand) -> Outcome<Pulled> {
        let Pull { broker, topic, offset, tags, .. } = *pull;
        if ![response::SUCCESS, response::PULL_NOT_FOUND, response::PULL_RETRY_IMMEDIATELY, response::PULL_OFFSET_MOVED]
            .contains(&answer.code)
        {
            return Err(self.refusal(&broker.address, answer));
        }
        // Filter again here: the broker compares only tag hashes, and returns a stored batch whole, including messages
        // before the requested offset. A light queue returns records of another topic, whose offsets are not its own.
        let is_wanted =
            |message: &Message| has_tag(message, tags) && (message.topic != topic || message.offset >= offset);
        // Only a static topic sends `offsetDelta`. It turns the offsets in the records into those that readers use.
        let delta = number(answer, "offsetDelta").unwrap_or(0);
        let messages = Message::all(&broker.name, &answer.body, &self.body_limit)?.into_iter();
        let messages = messages.map(|message| Message { offset: message.offset + delta, ..message }).filter(is_wanted);
        let next = number(answer, "nextBeginOffset")?;
        let is_at_end = answer.code == response::PULL_NOT_FOUND;
        let is_moved = answer.code == response::PULL_OFFSET_MOVED;
        let is_held_back = next == offset && answer.remark.as_deref() == Some("NO_MATCHED_MESSAGE");
        Ok(Pulled { messages: messages.collect(), next, is_at_end, is_held_back, is_moved })
    }
}
