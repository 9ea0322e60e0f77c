//! Reads a queue to which the broker delivers waiting messages. It reads each offset once, so a message that it receives
//! twice was stored twice.
use super::session::Session;
use crate::chaos::cluster::operation::Action;
use crate::support::peer::GROUP;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Inbox {
    next: i64,
    /// The messages that a drain waits for.
    pub(super) awaited: BTreeSet<usize>,
}

impl Inbox {
    /// Returns whether the queue is read to its end, and nothing is awaited.
    pub(super) fn read(&mut self, session: &mut Session, topic: &str) -> Option<bool> {
        let found = session.pull(GROUP, topic, self.next)?;
        for (offset, id) in &found {
            session.record(Action::Receive, *id, &format!("offset {offset} of {topic}"), 0);
            self.awaited.remove(id);
            self.next = offset + 1;
        }
        Some(found.is_empty() && self.awaited.is_empty())
    }
}
