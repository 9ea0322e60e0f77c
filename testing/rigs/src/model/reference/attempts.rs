//! Part of the reference model of the model rig: the deliveries to one group, and which of them justify a dead letter.
//!
//! An *attempt* is one delivery of a message to the group. The broker may give a message up, as a *dead letter*, only
//! after its first attempt and [`RETRIES_MAX`] retries. The application must also have had a chance to process it.
use super::events::{Delivery, Id, RETRIES_MAX};

struct Attempt {
    id: Id,
    /// False if the broker knows that the response was lost.
    counts: bool,
    /// Whether it followed another message of its queue in an ordered batch. An application stops at the first failure
    /// in such a batch, so it may never have looked at this message.
    is_behind: bool,
}

/// Every delivery so far. A delivery's index is its *serial*, by which the model's leases refer to it.
#[derive(Default)]
pub(super) struct Attempts(Vec<Attempt>);

impl Attempts {
    pub(super) fn total(&self) -> usize {
        self.0.len()
    }

    /// Records a delivery that an application may try only after those of `ahead` that have its queue.
    pub(super) fn record(&mut self, delivery: Delivery, ahead: &[Delivery]) {
        let is_behind = delivery.queue().is_some() && ahead.iter().any(|other| other.queue() == delivery.queue());
        self.0.push(Attempt { id: delivery.id, counts: true, is_behind });
    }

    /// Takes back an attempt whose response the broker knows to have been lost.
    pub(super) fn discount(&mut self, serial: usize) {
        self.0[serial].counts = false;
    }

    pub(super) fn was_delivered(&self, id: Id) -> bool {
        self.0.iter().any(|attempt| attempt.id == id)
    }

    /// Why the broker may not give the message up yet, or `None` if it may.
    pub(super) fn objection(&self, id: Id) -> Option<String> {
        let counted = Vec::from_iter(self.0.iter().filter(|attempt| attempt.id == id && attempt.counts));
        if counted.len() <= RETRIES_MAX as usize {
            return Some(format!("which has had {} of {} attempts", counted.len(), RETRIES_MAX + 1));
        }
        let is_untried = counted.iter().all(|attempt| attempt.is_behind);
        is_untried.then(|| "which was always behind another message of its batch".to_owned())
    }
}
