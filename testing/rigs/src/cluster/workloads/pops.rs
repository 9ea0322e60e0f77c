//! The workload of the cluster rig that sends, pops and acknowledges the messages of one queue. The client pops again
//! before it acknowledges, as a competing consumer would, so that receipt handles are outstanding at every fault.
use super::Client;
use super::requests::RETRIES;
use super::session::Session;
use crate::cluster::nodes::GROUP_NAME;
use crate::cluster::operation::{Action, RETRY};
use crate::model::clients::{id_in, receipt_of, records};
use std::collections::{BTreeSet, VecDeque};
use uringmq_bench::support::peer::now_ms;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::pop::{AckMessage, PopMessage};
use uringmq_proto::names;
use uringmq_proto::receipt::{Receipt, Source};

const INVISIBLE_MS: i64 = 6000;
/// The invisible time of ordered pops, which outlasts the failover from an unresponsive master.
const ORDERED_INVISIBLE_MS: i64 = 25_000;
/// One in this many unordered messages is not acknowledged on its first delivery, so the broker must revive it.
const ABANDON_EVERY: usize = 8;

struct Held {
    id: usize,
    receipt: String,
    visible_ms: i64,
}

pub(super) struct Pops {
    /// The name of both the topic and the consumer group.
    name: &'static str,
    is_ordered: bool,
    /// The `attemptId` of ordered pops. It changes only after a pop returns messages, so that a lost response does not
    /// block the queue.
    attempt: usize,
    held: VecDeque<Held>,
    awaited: BTreeSet<usize>,
}

impl Pops {
    pub(super) fn new(is_ordered: bool) -> Self {
        let name = if is_ordered { "OrderedPops" } else { "Pops" };
        Pops { name, is_ordered, attempt: 0, held: VecDeque::new(), awaited: BTreeSet::new() }
    }

    fn pop(&mut self, session: &mut Session) -> Option<Vec<Held>> {
        let attempt = self.is_ordered.then(|| self.attempt.to_string());
        let header = PopMessage {
            consumer_group: self.name,
            topic: self.name,
            queue_id: -1,
            max_msg_nums: 8,
            invisible_ms: if self.is_ordered { ORDERED_INVISIBLE_MS } else { INVISIBLE_MS },
            poll_ms: 10,
            born_ms: 0,
            init_mode: 0,
            exp_type: Some("TAG"),
            exp: Some("*"),
            order: self.is_ordered,
            attempt_id: attempt.as_deref(),
        };
        let popped = session.call(request::POP_MESSAGE, &header.ext(), b"", &[response::POLLING_TIMEOUT])?;
        let (visible_ms, mut batch) = (session.last.begun_ms + header.invisible_ms, Vec::new());
        for record in records(&popped.body).ok()? {
            let id = id_in(record.body).ok()?;
            let receipt = receipt_of(&popped, &record, GROUP_NAME).ok()?;
            let is_retry = receipt.source != Source::Topic;
            let place = if is_retry { RETRY.to_owned() } else { format!("offset {}", receipt.queue_offset) };
            session.record(Action::Receive, id, &place, visible_ms);
            self.attempt += 1;
            if self.is_ordered || is_retry || id % ABANDON_EVERY != 1 {
                batch.push(Held { id, receipt: receipt.text(), visible_ms });
            }
        }
        Some(batch)
    }

    fn ack(&mut self, session: &mut Session, held: &Held) -> Option<()> {
        let (consumer_group, extra_info) = (self.name, &held.receipt);
        let Receipt { source, queue_id, queue_offset: offset, .. } = Receipt::parse(extra_info).ok()?;
        let topic = &match source {
            Source::Topic => self.name.to_owned(),
            _ => names::pop_retry_topic(self.name, self.name, source == Source::RetryV2),
        };
        let header = AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic: None };
        self.awaited.remove(&held.id);
        session.change(request::ACK_MESSAGE, &header.ext(), b"");
        session.record(Action::Ack, held.id, "", held.visible_ms)
    }
}

impl Client for Pops {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(self.name, 1)?;
        session.put_group(self.name, RETRIES)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        let id = session.serial();
        session.send(self.name, id, &[]);
        session.record(Action::Send, id, "", 0)?;
        self.awaited.extend([id]);
        Some(())
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        let batch = self.pop(session)?;
        let is_superseded = self.is_ordered && !batch.is_empty();
        self.held.retain(|held| !is_superseded && held.visible_ms > now_ms());
        let earlier = self.held.len();
        self.held.extend(batch);
        for _ in 0..earlier {
            let held = self.held.pop_front()?;
            if self.ack(session, &held).is_none() {
                self.held.push_front(held);
                return None;
            }
        }
        Some(self.awaited.is_empty() && self.held.is_empty())
    }
}
