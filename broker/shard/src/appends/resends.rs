//! What the writer reports about the items of a send that it did not store, because they repeat other messages.
//!
//! An *item* is one message of a send: a batch has several. `writer/dedup/` finds the duplicates, and
//! `handlers/send/resent.rs` builds the response from what is recorded here.
//!
//! The writer's report reaches the sending shard before the send's acknowledgement. Until that, the send waits in
//! `Appends::pending`, at the index in its run's token, with these fields:
//!
//! - `messages`, `bytes`: what is still to be stored. The bytes also count in `in_flight_bytes` and `memory`.
//! - `originals`: what each item repeats. It is empty until the first report.
use super::{Appends, Receipt, Run};
use crate::append_messages::TOKEN_INDEX;
use std::net::SocketAddr;
use std::sync::Arc;
use uringmq_broker_rules::metadata::snapshot::Topic;

/// The message that an item repeats.
pub enum Original {
    Stored(First),
    /// The position of an earlier item in the same batch.
    Item(usize),
}

/// The stored message of an item's first send.
pub struct First {
    pub receipt: Receipt,
    /// The log offset at which its record ends.
    pub end: u64,
    pub store_host: SocketAddr,
    /// For a waiting message, the system topic and its queue.
    pub topic: Arc<Topic>,
    pub queue: u32,
    /// May be empty, except for the first item of a send.
    pub properties: Box<str>,
}

impl Original {
    pub fn first(&self) -> Option<&First> {
        match self {
            Original::Stored(first) => Some(first),
            Original::Item(_) => None,
        }
    }
}

impl Appends {
    /// Records a report that some items of `run`, with `bytes` in all, are duplicates.
    ///
    /// The writer then takes the other items as a shorter send, and may find duplicates among those too. So `found` has
    /// an element only for each item that no earlier report has named, and its positions count only those items.
    pub(crate) fn record_originals(&self, run: Run, found: Vec<Option<Original>>, bytes: usize) {
        let send = &mut self.pending.borrow_mut()[(run.token & TOKEN_INDEX) as usize];
        send.messages = found.iter().filter(|original| original.is_none()).count() as u32;
        send.bytes -= bytes;
        self.in_flight_bytes.set(self.in_flight_bytes.get() - bytes);
        self.memory.sub(bytes);
        if send.originals.is_empty() {
            send.originals = found.into();
            return;
        }
        // For each position in `found`, the item's position in the whole send.
        let positions = Vec::from_iter((0..send.originals.len()).filter(|item| send.originals[*item].is_none()));
        for (item, original) in positions.iter().zip(found) {
            send.originals[*item] = match original {
                Some(Original::Item(earlier)) => Some(Original::Item(positions[earlier])),
                other => other,
            };
        }
    }
}
