//! Reads the queues of a topic as one sequence, merged by store time.
//!
//! A [`Reader`] reads like a consumer: forward, with a tag filter, and if wanted with a group's offsets. `scan.rs`
//! reads fixed ranges instead. Both use the pull request at the end of this file.
use super::filter::has_tag;
use super::messages::Message;
use super::{Bound, Broker, Cluster, Outcome, none_if_code, number};
use std::collections::VecDeque;
use uringmq_proto::body::bulk::ANY_QUEUE;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::offset::{QueryConsumerOffset, UpdateConsumerOffset};
use uringmq_proto::headers::pull::{PullMessage, pull_flag};
use uringmq_proto::names::TOOLS_CONSUMER;

pub(super) const PULLED_MAX: i32 = 32;

/// The position at which reading a queue starts.
#[derive(Clone, Copy)]
pub enum Start {
    First,
    End,
    Time(i64),
    Offset(i64),
}

/// The reader's place in one queue.
struct Cursor {
    broker: Broker,
    queue: i32,
    /// The offset of the next pull.
    next: i64,
    /// The messages that were pulled, but not returned yet.
    pulled: VecDeque<Message>,
    /// Whether the queue had nothing more. It is not pulled again until all others are drained too.
    is_drained: bool,
    /// The offset that this reader has last committed.
    committed: Option<i64>,
    /// The offset at which this reader began, plus the jumps by which the broker has moved it.
    first: i64,
    /// The number of messages from `first` on that [`Reader::read`] has returned.
    returned: i64,
}

impl Cursor {
    /// The offset of the first message that has been neither returned nor filtered out.
    fn unread(&self) -> i64 {
        self.pulled.front().map_or(self.next, |unread| unread.offset)
    }
}

pub struct Reader<'a> {
    cluster: &'a Cluster,
    topic: &'a str,
    pub group: &'a str,
    /// Whether queues start at the group's committed offsets, where these exist.
    pub resumes: bool,
    /// Whether some queue did start at such an offset.
    pub has_resumed: bool,
    /// The tag filter expression, such as `A || B` or `*`.
    pub tags: &'a str,
    cursors: Vec<Cursor>,
}

impl<'a> Reader<'a> {
    pub fn new(cluster: &'a Cluster, topic: &'a str) -> Self {
        Reader {
            cluster,
            topic,
            group: TOOLS_CONSUMER,
            resumes: false,
            has_resumed: false,
            tags: "*",
            cursors: Vec::new(),
        }
    }

    /// Opens the topic's queues that are not open yet, and points the open queues at their current master.
    pub fn open_all(&mut self, via: Option<&str>, start: Start) -> Outcome<()> {
        for (broker, queues) in self.cluster.holders(self.topic, via)? {
            (0..queues).try_for_each(|queue| self.open(&broker, queue, start))?;
        }
        Ok(())
    }

    pub fn open(&mut self, broker: &Broker, queue: i32, start: Start) -> Outcome<()> {
        if let Some(known) =
            self.cursors.iter_mut().find(|known| known.broker.name == broker.name && known.queue == queue)
        {
            known.broker = broker.clone();
            return Ok(());
        }
        let ask = |bound| self.cluster.queue_offset(broker, (self.topic, queue), bound);
        let committed =
            if self.resumes { self.cluster.committed(broker, self.group, (self.topic, queue))? } else { None };
        self.has_resumed |= committed.is_some();
        let next = match (committed, start) {
            (Some(offset), _) => offset,
            (None, Start::First) => ask(Bound::First)?,
            (None, Start::End) => ask(Bound::End)?,
            (None, Start::Time(time_ms)) => ask(Bound::Time(time_ms))?,
            (None, Start::Offset(offset)) => offset,
        };
        self.cursors.push(Cursor {
            broker: broker.clone(),
            queue,
            next: next.max(0),
            pulled: VecDeque::new(),
            is_drained: false,
            committed: None,
            first: next.max(0),
            returned: 0,
        });
        Ok(())
    }

    /// Returns the oldest unread message, or `None` once every queue has been read to its end. The call after that
    /// polls all queues again.
    pub fn read(&mut self) -> Outcome<Option<Message>> {
        for index in 0..self.cursors.len() {
            // A pull that only confirms an offset reset makes no progress, so treat a queue as drained only after two
            // pulls without progress.
            let mut stalls = 0;
            while self.cursors[index].pulled.is_empty() && !self.cursors[index].is_drained {
                let has_progressed = self.pull(index)?;
                if !has_progressed {
                    stalls += 1;
                }
                if stalls == 2 {
                    self.cursors[index].is_drained = true;
                }
            }
        }
        let waiting = self.cursors.iter_mut().filter(|cursor| !cursor.pulled.is_empty());
        let oldest = waiting.min_by_key(|cursor| (cursor.pulled[0].stored_ms, cursor.pulled[0].position));
        let message = oldest.and_then(|cursor| {
            cursor.returned += 1;
            cursor.pulled.pop_front()
        });
        if message.is_none() {
            self.cursors.iter_mut().for_each(|cursor| cursor.is_drained = false);
        }
        Ok(message)
    }

    /// Pulls the next batch for the cursor at `index`. Returns whether the cursor's offset changed, or will
    /// once the group's rate limit allows.
    fn pull(&mut self, index: usize) -> Outcome<bool> {
        let cursor = &mut self.cursors[index];
        let queue = (self.topic, cursor.queue);
        let any_queue = false;
        let pulled =
            self.cluster.pull(&cursor.broker, queue, (cursor.next, PULLED_MAX), (self.group, self.tags), any_queue)?;
        cursor.pulled.extend(pulled.messages);
        cursor.is_drained = pulled.is_at_end;
        let has_moved = cursor.next != pulled.next;
        if pulled.is_moved {
            cursor.first += pulled.next - cursor.next;
        }
        cursor.next = pulled.next;
        Ok(has_moved || pulled.is_held_back)
    }

    /// The number of offsets that this reader has passed without returning a message.
    pub fn passed_over(&self) -> i64 {
        self.cursors.iter().map(|cursor| (cursor.unread() - cursor.first - cursor.returned).max(0)).sum()
    }

    /// Commits the group's offsets past the messages that [`Reader::read`] has returned.
    pub fn commit(&mut self) -> Outcome<()> {
        for cursor in &mut self.cursors {
            let offset = cursor.unread();
            if cursor.committed != Some(offset) {
                self.cluster.commit(&cursor.broker, self.group, (self.topic, cursor.queue), offset)?;
                cursor.committed = Some(offset);
            }
        }
        Ok(())
    }
}

pub(super) struct Pulled {
    pub messages: Vec<Message>,
    pub next: i64,
    pub is_at_end: bool,
    /// The queue has messages, but the group's rate limit let none pass in time.
    is_held_back: bool,
    /// The offset had expired or was reset, and `next` is another.
    is_moved: bool,
}

impl Cluster {
    /// Returns `None` if the group has no offset in the queue.
    pub fn committed(&self, broker: &Broker, group: &str, (topic, queue_id): (&str, i32)) -> Outcome<Option<i64>> {
        let header = QueryConsumerOffset { consumer_group: group, topic, queue_id, set_zero_if_not_found: Some(false) };
        let found = self.ok(&broker.address, request::QUERY_CONSUMER_OFFSET, &header.ext(), b"");
        none_if_code(response::QUERY_NOT_FOUND, found)?.map(|found| number(&found, "offset")).transpose()
    }

    pub fn commit(&self, broker: &Broker, group: &str, (topic, queue_id): (&str, i32), offset: i64) -> Outcome<()> {
        let header = UpdateConsumerOffset { consumer_group: group, topic, queue_id, commit_offset: offset };
        self.ok(&broker.address, request::UPDATE_CONSUMER_OFFSET, &header.ext(), b"").map(drop)
    }

    /// Pulls up to `most` messages for a scan, even from a queue beyond `readQueueNums`.
    pub(super) fn pull_any(&self, broker: &Broker, queue: (&str, i32), offset: i64, most: i32) -> Outcome<Pulled> {
        let any_queue = true;
        self.pull(broker, queue, (offset, most), (TOOLS_CONSUMER, "*"), any_queue)
    }

    /// Pulls one batch from `offset` on, without waiting and without a commit. With `any_queue`, a UringMQ broker
    /// also serves a queue beyond `readQueueNums`.
    fn pull(
        &self,
        broker: &Broker,
        (topic, queue): (&str, i32),
        (offset, most): (i64, i32),
        (group, tags): (&str, &str),
        any_queue: bool,
    ) -> Outcome<Pulled> {
        let header = PullMessage {
            consumer_group: group,
            topic,
            queue_id: queue,
            queue_offset: offset,
            max_msg_nums: most,
            sys_flag: pull_flag::SUBSCRIPTION,
            commit_offset: 0,
            suspend_timeout_ms: 0,
            subscription: Some(tags),
            sub_version: 0,
            expression_type: Some("TAG"),
            max_msg_bytes: Some(i32::MAX),
            request_source: None,
            proxy_forward_client_id: None,
            lite_topic: None,
        };
        let mut ext = header.ext();
        ext.extend(any_queue.then(|| (ANY_QUEUE, true.into())));
        let answer = self.call(&broker.address, request::PULL_MESSAGE, &ext, b"")?;
        if ![response::SUCCESS, response::PULL_NOT_FOUND, response::PULL_RETRY_IMMEDIATELY, response::PULL_OFFSET_MOVED]
            .contains(&answer.code)
        {
            return Err(self.refusal(&broker.address, &answer));
        }
        // Filter again here: the broker compares only tag hashes, and returns a stored batch whole, including messages
        // before the requested offset. A light queue returns records of another topic, whose offsets are not its own.
        let is_wanted =
            |message: &Message| has_tag(message, tags) && (message.topic != topic || message.offset >= offset);
        // Only a static topic sends `offsetDelta`. It turns the offsets in the records into those that readers use.
        let delta = number(&answer, "offsetDelta").unwrap_or(0);
        let messages = Message::all(&broker.name, &answer.body)?.into_iter();
        let messages = messages.map(|message| Message { offset: message.offset + delta, ..message }).filter(is_wanted);
        let next = number(&answer, "nextBeginOffset")?;
        let is_at_end = answer.code == response::PULL_NOT_FOUND;
        let is_moved = answer.code == response::PULL_OFFSET_MOVED;
        let is_held_back = next == offset && answer.remark.as_deref() == Some("NO_MATCHED_MESSAGE");
        Ok(Pulled { messages: messages.collect(), next, is_at_end, is_held_back, is_moved })
    }
}
