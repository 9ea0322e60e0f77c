//! Shard 0 copies a slave's metadata, and the replication shard waits for it by a *ticket*. Shard 0 reads the pending
//! ticket before its copy begins, and reports that ticket when the copy is saved. So no earlier copy can count.
use std::cell::Cell;
use uringmq_base::wake::Progress;

#[derive(Default)]
pub(super) struct CopyTickets {
    wanted: Cell<u64>,
    saved: Progress,
}

impl CopyTickets {
    /// Returns the ticket of a copy that has not begun yet.
    pub(super) fn request(&self) -> u64 {
        let ticket = self.wanted.get() + 1;
        self.wanted.set(ticket);
        ticket
    }

    pub(super) fn pending(&self) -> Option<u64> {
        let ticket = self.wanted.get();
        (ticket > self.saved.at()).then_some(ticket)
    }

    pub(super) fn note_saved(&self, ticket: u64) {
        self.saved.raise(ticket);
    }

    pub(super) async fn until_saved(&self, ticket: u64) {
        self.saved.reached(ticket).await;
    }
}
