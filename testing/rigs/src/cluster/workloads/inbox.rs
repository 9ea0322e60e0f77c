//! For the workloads of the cluster rig: reads a queue to which the broker delivers timer, delayed or transactional
//! messages. Each offset is read once, so a message received twice was stored twice.
use super::session::Session;
use crate::cluster::operation::Action;
use std::collections::BTreeSet;
use uringmq_bench::support::peer::GROUP;

#[derive(Default)]
pub(super) struct Inbox {
    next: i64,
    /// Ids of the messages that must arrive before the workload can finish.
    pub(super) awaited: BTreeSet<usize>,
}

pub(super) fn place(topic: &str, offset: i64) -> String {
    format!("offset {offset} of {topic}")
}

impl Inbox {
    /// Pulls and records the next messages. Returns whether the queue is exhausted and no message is outstanding.
    pub(super) fn read(&mut self, session: &mut Session, topic: &str) -> Option<bool> {
        let found = session.pull(GROUP, topic, self.next)?;
        for (offset, id) in &found {
            session.record(Action::Receive, *id, &place(topic, *offset), 0);
            self.awaited.remove(id);
            self.next = offset + 1;
        }
        Some(found.is_empty() && self.awaited.is_empty())
    }
}
