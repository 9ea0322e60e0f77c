//! The pull consumer of the model rig. It imitates a Java push consumer in pull mode with `CONSUME_FROM_LAST_OFFSET`,
//! but commits at once instead of every 5 s. Whenever it holds no message of a queue, it resumes from the broker's
//! offset, as the queue's next owner would after a rebalance.
use super::consumer::{Consumer, Handle, Profile, Receive, timed};
use super::link::{Link, field, records, refusal};
use super::producer::send_header;
use super::{id_in, invalid};
use crate::model::ops::{Topic, Verdict};
use crate::model::reference::{Delivery, Position, RETRIES_MAX, Settlement, Source};
use crate::model::subject::{Addresses, DELAY_LEVEL_MS};
use std::collections::{BTreeMap, BTreeSet};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::PullRequest;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::offset::{GetMaxOffset, QueryConsumerOffset, UpdateConsumerOffset};
use uringmq_proto::headers::pull::PullMessage;
use uringmq_proto::headers::send::{ConsumerSendMsgBack, SendMessage};
use uringmq_proto::message::{prop, property, push_property};
use uringmq_proto::names;
use uringmq_proto::record::Record;

#[derive(Default)]
struct Progress {
    next: i64,
    held: BTreeSet<i64>,
}

pub(super) struct PullConsumer {
    link: Link,
    profile: Profile,
    retry_topic: String,
    queues: BTreeMap<(String, i32), Progress>,
}

impl PullConsumer {
    pub(super) fn new(addresses: Addresses, profile: Profile) -> Result<Self, BenchError> {
        let link = Link::connect(addresses.broker)?;
        let retry_topic = names::retry_topic(profile.group.name());
        Ok(PullConsumer { link, profile, retry_topic, queues: BTreeMap::new() })
    }

    fn progress(&mut self, topic: &str, queue_id: i32) -> &mut Progress {
        self.queues.entry((topic.to_owned(), queue_id)).or_default()
    }

    fn start(&mut self, topic: &str, queue_id: i32) -> Result<i64, BenchError> {
        let header = QueryConsumerOffset {
            consumer_group: self.profile.group.name(),
            topic,
            queue_id,
            set_zero_if_not_found: None,
        };
        let stored = self.link.call(request::QUERY_CONSUMER_OFFSET, &header.ext(), b"")?;
        match stored.code {
            response::QUERY_NOT_FOUND if topic == self.retry_topic => Ok(0),
            response::QUERY_NOT_FOUND => {
                let header = GetMaxOffset { topic, queue_id, committed: true };
                field(&self.link.succeed(request::GET_MAX_OFFSET, &header.ext(), b"")?, "offset")
            }
            _ => field(&stored, "offset"),
        }
    }

    fn commit(&mut self, topic: &str, queue_id: i32) -> Result<(), BenchError> {
        let progress = self.progress(topic, queue_id);
        let commit_offset = progress.held.first().copied().unwrap_or(progress.next);
        let header = UpdateConsumerOffset { consumer_group: self.profile.group.name(), topic, queue_id, commit_offset };
        self.link.succeed(request::UPDATE_CONSUMER_OFFSET, &header.ext(), b"").map(drop)
    }

    /// Pulls up to `most` messages and commits the offset. Even with `most` at 0, this establishes the group's start
    /// offset in the queue.
    fn pull(&mut self, topic: &str, queue_id: i32, most: u32) -> Result<Vec<Handle>, BenchError> {
        if self.progress(topic, queue_id).held.is_empty() {
            self.progress(topic, queue_id).next = self.start(topic, queue_id)?;
        }
        let offset = self.progress(topic, queue_id).next;
        let mut handles = Vec::new();
        if most > 0 {
            let ask = PullRequest { queue: queue_id as u32, offset, max_msgs: most, hold: false };
            // Without a subscription in the request, the broker applies that of the heartbeat.
            let header = PullMessage {
                consumer_group: self.profile.group.name(),
                sys_flag: 0,
                subscription: None,
                sub_version: self.profile.version,
                ..ask.header(topic)
            };
            let pulled = self.link.call(request::PULL_MESSAGE, &header.ext(), b"")?;
            let next = field(&pulled, "nextBeginOffset").map_err(|_| BenchError::refused("a pull", &pulled))?;
            self.progress(topic, queue_id).next = next;
            let mut rest = &pulled.body[..];
            for record in records(&pulled.body)? {
                self.progress(topic, queue_id).held.insert(record.queue_offset);
                let delivery = self.delivery_of(&record)?;
                handles.push(Handle { delivery, receipt: String::new(), record: rest[..record.bytes].to_vec() });
                rest = &rest[record.bytes..];
            }
        }
        self.commit(topic, queue_id).map(|()| handles)
    }

    fn delivery_of(&self, record: &Record<'_>) -> Result<Delivery, BenchError> {
        let position = Position { queue: record.queue_id as u32, offset: record.queue_offset as u64 };
        let (topic, source) = match property(record.properties, prop::RETRY_TOPIC) {
            Some(topic) if record.topic == self.retry_topic => (topic, Source::Retry),
            _ => (record.topic, Source::Queue(position)),
        };
        let topic = topic.parse().map_err(|why| invalid("the topic of a pulled message", why))?;
        Ok(Delivery { id: id_in(record.body)?, topic, source })
    }

    /// Sends a message back for a retry, or with `is_final` to the dead-letter queue. Returns whether the broker has
    /// accepted that.
    fn send_back(&mut self, record: &Record<'_>, topic: Topic, is_final: bool) -> Result<bool, BenchError> {
        let header = ConsumerSendMsgBack {
            offset: record.phy_offset,
            group: self.profile.group.name(),
            delay_level: if is_final { -1 } else { 0 },
            origin_msg_id: property(record.properties, prop::UNIQ_KEY),
            origin_topic: Some(topic.name()),
            unit_mode: false,
            max_reconsume_times: Some(RETRIES_MAX as i32),
        };
        Ok(self.link.call(request::CONSUMER_SEND_MSG_BACK, &header.ext(), b"")?.code == response::SUCCESS)
    }

    /// Sends the client's own copy to the retry topic, as when the broker cannot find a message that is sent back.
    fn send_copy(&mut self, record: &Record<'_>, topic: Topic, is_final: bool) -> Result<Option<String>, BenchError> {
        let max_reconsume_times = Some(RETRIES_MAX as i32);
        let mut properties = String::new();
        push_property(&mut properties, prop::RETRY_TOPIC, topic.name());
        push_property(&mut properties, prop::DELAY, "3");
        let reconsume_times = 1 + if is_final { RETRIES_MAX as i32 } else { record.reconsume_times };
        let header =
            SendMessage { reconsume_times, max_reconsume_times, ..send_header(&self.retry_topic, 0, &properties) };
        Ok(refusal(&self.link.call(request::SEND_MESSAGE_V2, &header.ext(request::SEND_MESSAGE_V2), record.body)?))
    }
}

impl Consumer for PullConsumer {
    fn reconnect(&mut self, addresses: Addresses) -> Result<(), BenchError> {
        Link::connect(addresses.broker).map(|link| self.link = link)
    }

    fn subscribe(&mut self, topics: &[Topic]) -> Result<(), BenchError> {
        self.profile.join(&mut self.link, topics)
    }

    fn receive(&mut self, receive: &Receive) -> Result<Vec<Handle>, BenchError> {
        let is_free = |queue| receive.held_by_others.iter().all(|held| held.queue() != queue);
        let mut all = if is_free(None) { self.pull(&self.retry_topic.clone(), 0, receive.most)? } else { Vec::new() };
        for queue in (0..receive.queues).filter(|queue| is_free(Some((receive.topic, *queue)))) {
            all.extend(self.pull(receive.topic.name(), queue as i32, receive.most.saturating_sub(all.len() as u32))?);
        }
        Ok(all)
    }

    fn lose(&mut self, handle: &Handle) -> Result<(), BenchError> {
        let record = &records(&handle.record)?[0];
        let progress = self.progress(record.topic, record.queue_id);
        progress.held.remove(&record.queue_offset);
        progress.next = progress.next.min(record.queue_offset);
        Ok(())
    }

    fn settle(&mut self, handle: &mut Handle, verdict: Verdict) -> Result<Settlement, BenchError> {
        let record = &records(&handle.record)?[0];
        let verdict = match verdict {
            Verdict::Ack | Verdict::Extend => Verdict::Ack,
            Verdict::Fail | Verdict::Ignore if record.reconsume_times < RETRIES_MAX as i32 => Verdict::Fail,
            _ => Verdict::DeadLetter,
        };
        let (topic, is_final) = (handle.delivery.topic, verdict == Verdict::DeadLetter);
        let mut is_copied = false;
        let settlement = timed(verdict, DELAY_LEVEL_MS, || {
            if verdict == Verdict::Ack || self.send_back(record, topic, is_final)? {
                return Ok(None);
            }
            is_copied = true;
            self.send_copy(record, topic, is_final)
        })?;
        self.progress(record.topic, record.queue_id).held.remove(&record.queue_offset);
        self.commit(record.topic, record.queue_id).map(|()| Settlement { is_copied, ..settlement })
    }

    fn forget(&mut self, topic: Topic) {
        self.queues.retain(|(name, _), _| name != topic.name());
    }

    fn leave(&mut self) -> Result<(), BenchError> {
        self.profile.leave(&mut self.link)
    }
}
