//! The workloads of the cluster rig whose messages nobody consumes while the log turns over. [`Backlog`] has a group
//! that never returns, and floods the log. [`Purges`] has `reserve.time`, and drops its oldest messages now and then.
use super::Client;
use super::requests::{RETRIES, SCRATCH, log_offset};
use super::session::Session;
use crate::cluster::operation::{Action, Workload};
use crate::model::clients::field;
use std::collections::VecDeque;
use uringmq_bench::support::peer::{GROUP, Outgoing};
use uringmq_proto::codes::request;
use uringmq_proto::headers::offset::UpdateConsumerOffset;

const IDLE_GROUP: &str = "Idle";
/// With the default pause between steps, the flood is about 600 KiB/s.
const FLOOD_BYTES: usize = 32 << 10;
/// A purge follows one send in this many, and drops at most this fraction of the queue. The queue then levels off at
/// about 500 messages, of which the older half have left the log.
const PURGE_EVERY: usize = 16;

/// Where a message was stored.
#[derive(Clone, Copy)]
struct Place {
    offset: i64,
    log_offset: i64,
}

fn topic_of(workload: Workload) -> &'static str {
    workload.retained_topic().expect("both workloads have one")
}

fn send(session: &mut Session, topic: &str) -> Option<Place> {
    let id = session.serial();
    let sent = session.send(topic, id, &[]);
    let place =
        sent.and_then(|sent| Some(Place { offset: field(&sent, "queueOffset").ok()?, log_offset: log_offset(&sent)? }));
    session.record(Action::Send, id, &place.map(|place| place.offset.to_string()).unwrap_or_default(), 0)?;
    place
}

/// Records where the queue begins: at the offset that the broker names, or at a message that it serves before that.
fn read_start(session: &mut Session, topic: &str) -> Option<bool> {
    let ext = [("topic", topic.into()), ("queueId", 0.into())];
    let named = field(&session.succeed(request::GET_MIN_OFFSET, &ext, b"")?, "offset").ok()?;
    let served = session.pull(GROUP, topic, (named - 1).max(0))?;
    let start = served.first().map_or(named, |(offset, _)| named.min(*offset));
    session.record(Action::Read, start as usize, "", 0).map(|()| true)
}

pub(super) struct Backlog;

impl Client for Backlog {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        let topic = topic_of(Workload::Backlog);
        session.put_topic_with(topic, 1, None)?;
        session.put_group(IDLE_GROUP, RETRIES)?;
        let header = UpdateConsumerOffset { consumer_group: IDLE_GROUP, topic, queue_id: 0, commit_offset: 0 };
        session.change(request::UPDATE_CONSUMER_OFFSET, &header.ext(), b"").map(drop)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        send(session, topic_of(Workload::Backlog))?;
        let body = &vec![b'x'; FLOOD_BYTES];
        let flood = Outgoing { topic: SCRATCH, half: false, queue: 0, properties: "", body, batch: false };
        session.succeed(request::SEND_MESSAGE_V2, &flood.header().ext(request::SEND_MESSAGE_V2), body).map(drop)
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        read_start(session, topic_of(Workload::Backlog))
    }
}

#[derive(Default)]
pub(super) struct Purges {
    /// The acknowledged messages that no purge has named, oldest first.
    left: VecDeque<Place>,
}

impl Client for Purges {
    fn prepare(&mut self, session: &mut Session) -> Option<()> {
        session.put_topic(topic_of(Workload::Purges), 1)
    }

    fn produce(&mut self, session: &mut Session) -> Option<()> {
        let topic = topic_of(Workload::Purges);
        self.left.push_back(send(session, topic)?);
        if fastrand::usize(..PURGE_EVERY) > 0 {
            return Some(());
        }
        self.left.drain(..fastrand::usize(..=self.left.len() / PURGE_EVERY));
        // A log offset names the same messages whatever the brokers' clocks show.
        let first = self.left[0];
        session.change(request::PURGE_TOPIC, &[("topic", topic.into()), ("logOffset", first.log_offset.into())], b"");
        session.record(Action::Purge, first.offset as usize, "", 0)
    }

    fn collect(&mut self, session: &mut Session) -> Option<bool> {
        read_start(session, topic_of(Workload::Purges))
    }
}
