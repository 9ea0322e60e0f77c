//! The queues that may have messages to deliver, each with the time from which to check it. A pop checks only these
//! queues, however many its client subscribes to.
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A set of queue names, ordered by the time at which each queue should next be checked for messages.
#[derive(Default)]
pub struct Agenda {
    by_name: HashMap<Arc<str>, Instant>,
    by_time: BTreeSet<(Instant, Arc<str>)>,
}

impl Agenda {
    /// Schedules a check of `queue`. If one is already scheduled, the earlier time wins.
    pub fn put(&mut self, queue: &Arc<str>, at: Instant) {
        if self.by_name.get(queue).is_none_or(|known| at < *known) {
            self.remove(queue);
            self.by_name.insert(queue.clone(), at);
            self.by_time.insert((at, queue.clone()));
        }
    }

    /// Makes a scheduled queue due now, ahead of all others.
    pub(super) fn move_to_front(&mut self, queue: &Arc<str>) {
        if self.by_name.contains_key(queue)
            && let Some(first) = self.first_at()
        {
            self.put(queue, first.min(Instant::now()) - Duration::from_nanos(1));
        }
    }

    /// Removes a queue, whether or not it is due.
    pub fn remove(&mut self, queue: &str) {
        if let Some((queue, at)) = self.by_name.remove_entry(queue) {
            self.by_time.remove(&(at, queue));
        }
    }

    /// The time of the earliest scheduled check.
    pub fn first_at(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes and returns the queue with the earliest scheduled time, if that time is before `moment`.
    pub fn take_before(&mut self, moment: Instant) -> Option<Arc<str>> {
        let (_, queue) = self.by_time.first().filter(|(at, _)| *at < moment)?.clone();
        self.remove(&queue);
        Some(queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_returned_once_at_its_earliest_scheduled_time() {
        let (mut agenda, start) = (Agenda::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (queue, seconds) in [("a", 5), ("b", 1), ("a", 2), ("b", 3), ("c", 9), ("d", 0)] {
            agenda.put(&queue.into(), at(seconds));
        }
        agenda.remove("d");
        let due: Vec<Arc<str>> = std::iter::from_fn(|| agenda.take_before(at(9))).collect();
        assert_eq!(due, ["b".into(), "a".into()]);
        assert_eq!(agenda.first_at(), Some(at(9)));
    }
}
