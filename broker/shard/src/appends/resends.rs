//! What the writer reports about the items of a send that it did not store, because they repeat other messages.
//!
//! An *item* is one message of a send: a batch has several. `writer/dedup/` finds the duplicates, and
//! `handlers/send/resent.rs` builds the response from what is recorded here.
//! The writer's report reaches the sending shard before the send's acknowledgement.
use super::Receipt;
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

/// Adds a report to what is `known` of a send's items.
///
/// After a report the writer takes the other items as a shorter send, and may find duplicates among those too. So
/// `found` has an element only for each item that no earlier report has named, and its positions count only those items.
pub(super) fn merge(known: &mut Box<[Option<Original>]>, found: Vec<Option<Original>>) {
    if known.is_empty() {
        *known = found.into();
        return;
    }
    // For each position in `found`, the item's position in the whole send.
    let positions = Vec::from_iter((0..known.len()).filter(|item| known[*item].is_none()));
    for (item, original) in positions.iter().zip(found) {
        known[*item] = match original {
            Some(Original::Item(earlier)) => Some(Original::Item(positions[earlier])),
            other => other,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_report_counts_only_the_items_that_are_left() {
        let report = |items: &[Option<usize>]| Vec::from_iter(items.iter().map(|item| item.map(Original::Item)));
        let mut known = Box::default();
        merge(&mut known, report(&[None, Some(0), None, None]));
        merge(&mut known, report(&[None, None, Some(1)]));
        let repeated = known.iter().map(|item| match item {
            Some(Original::Item(earlier)) => Some(*earlier),
            _ => None,
        });
        assert_eq!(Vec::from_iter(repeated), [None, Some(0), None, Some(2)]);
    }
}
