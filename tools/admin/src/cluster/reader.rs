//! Reads the queues of a topic as one sequence, merged by store time.
//!
//! A [`Reader`] reads like a consumer: forward, with a tag filter, and if wanted with a group's offsets. `scan.rs`
//! reads fixed ranges instead.
use super::long_polls::{LongPolls, Polled};
use super::messages::Message;
use super::pulls::{Pull, Pulled};
use super::read_ahead::{self, ReadAhead};
use super::{Bound, Broker, Cluster, Outcome, none_if_code, number};
use std::collections::VecDeque;
use std::time::Duration;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::offset::{QueryConsumerOffset, UpdateConsumerOffset};
use uringmq_proto::names::TOOLS_CONSUMER;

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
    ahead: ReadAhead,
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

    fn next_pull<'a>(&'a self, topic: &'a str, group: &'a str, tags: &'a str) -> Pull<'a> {
        let Cursor { broker, queue, next, ahead, .. } = self;
        Pull { broker, topic, queue: *queue, offset: *next, most: ahead.count, group, tags, any_queue: false }
    }

    /// Takes the result of [`Cursor::next_pull`]. Returns whether the offset changed, or will once the group's rate
    /// limit allows.
    fn advance(&mut self, pulled: Pulled, share: usize) -> bool {
        self.ahead.adapt(pulled.messages.len(), read_ahead::bytes_of(&pulled.messages), share);
        self.pulled.extend(pulled.messages);
        self.is_drained = pulled.is_at_end;
        let has_moved = self.next != pulled.next;
        if pulled.is_moved {
            self.first += pulled.next - self.next;
        }
        self.next = pulled.next;
        has_moved || pulled.is_held_back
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
    long_polls: LongPolls,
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
            long_polls: LongPolls::default(),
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
            ahead: ReadAhead::FIRST,
            is_drained: false,
            committed: None,
            first: next.max(0),
            returned: 0,
        });
        Ok(())
    }

    /// Returns the oldest unread message, or `None` once every queue has been read to its end. The call after that
    /// polls all queues again, unless [`Reader::wait`] comes first.
    pub fn read(&mut self) -> Outcome<Option<Message>> {
        let share = read_ahead::share(self.cursors.len());
        for cursor in &mut self.cursors {
            // A pull that only confirms an offset reset makes no progress, so treat a queue as drained only after two
            // pulls without progress.
            let mut stalls = 0;
            while cursor.pulled.is_empty() && !cursor.is_drained {
                let pulled = self.cluster.pull(&cursor.next_pull(self.topic, self.group, self.tags))?;
                let has_progressed = cursor.advance(pulled, share);
                if !has_progressed {
                    stalls += 1;
                }
                if stalls == 2 {
                    cursor.is_drained = true;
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

    /// Waits about `timeout` at most for new messages. Call it after each `None` of [`Reader::read`], which then leaves
    /// the queues alone that are still waited for.
    pub fn wait(&mut self, timeout: Duration) {
        let share = read_ahead::share(self.cursors.len());
        let pulls = Vec::from_iter(self.cursors.iter().map(|one| one.next_pull(self.topic, self.group, self.tags)));
        let polled = self.long_polls.wait(self.cluster, &pulls, timeout);
        for (cursor, polled) in self.cursors.iter_mut().zip(polled) {
            match polled {
                Polled::Held => cursor.is_drained = true,
                Polled::Answered(pulled) => _ = cursor.advance(pulled, share),
                Polled::Failed => cursor.is_drained = false,
            }
        }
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

impl Cluster {
    pub fn message_at(&self, broker: &Broker, (topic, queue): (&str, i32), offset: i64) -> Outcome<Option<Message>> {
        let mut reader = Reader::new(self, topic);
        reader.open(broker, queue, Start::Offset(offset))?;
        // A message in a light queue carries its parent topic and the parent's queue offset, so its offset cannot be
        // compared.
        Ok(reader.read()?.filter(|message| message.offset == offset || message.topic != topic))
    }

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
}
