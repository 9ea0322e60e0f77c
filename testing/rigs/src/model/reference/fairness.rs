//! Part of the reference model of the model rig: finds queues that starve while a group's pops serve others. It counts
//! responses, so a slow machine does not matter.
//!
//! A broker's pops go round the queues. So a queue *starves* if it has a message to deliver, and is passed over more
//! often than one full rotation for each possible member explains.
use super::events::Delivery;
use crate::model::ops::{MEMBERS_MAX, Topic};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Fairness {
    /// For each queue that could have been served, how many responses in a row have served only others.
    passed_over: BTreeMap<(Topic, u32), u32>,
    /// Ordered deliveries without a timely acknowledgement. The broker may rightly serve nothing else from their
    /// queues. The group's `Account` adds and removes them.
    pub(super) blocking: BTreeSet<Delivery>,
}

impl Fairness {
    /// Starts counting anew, after an event that lets the rotation begin at any queue, such as a start of the broker.
    pub(super) fn restart(&mut self) {
        self.passed_over.clear();
    }

    /// Records a response from a topic with `queues` queues, after which `waiting` is still owed. Returns a queue that
    /// starves, and how often it was passed over. Each member may have a rotation of its own.
    pub(super) fn served(
        &mut self,
        topic: Topic,
        queues: u32,
        batch: &[Delivery],
        waiting: &[Delivery],
    ) -> Option<(u32, u32)> {
        // A response that is empty or has only retries has preferred no queue to another.
        let has_served_a_queue = batch.iter().any(|delivery| delivery.queue().is_some());
        for queue in 0..queues {
            let is_here = |delivery: &Delivery| delivery.queue() == Some((topic, queue));
            let is_ready = waiting.iter().any(is_here) && !self.blocking.iter().any(is_here);
            let count = self.passed_over.entry((topic, queue)).or_default();
            let is_served = batch.iter().any(is_here);
            if is_served || !is_ready {
                *count = 0;
            } else if has_served_a_queue {
                *count += 1;
            }
            if *count > MEMBERS_MAX * queues {
                return Some((queue, *count));
            }
        }
        None
    }
}
