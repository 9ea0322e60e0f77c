//! Tracks which timers, delayed messages and transactions are in progress or finished, for the state log. The broker's
//! `delivery/delivered.rs` explains how a new master uses that, and the links by which a copy names its source.
use hashbrown::HashSet;
use serde::{Deserialize, Serialize};
use slab::Slab;
use std::mem;
use uringmq_proto::record::Record;

/// Marks a prepared transaction offset as a link to the source of a delivery. No commit log offset reaches this bit.
const SOURCE_BIT: i64 = 1 << 62;
/// The maximum number of delivered messages, or of ended transactions, that are remembered in one list. Deliveries that
/// do not fit may be repeated after a failover.
const FINISHED_MAX: usize = 1 << 21;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Finished {
    /// The commit log offsets of timer and delayed messages that need no further delivery.
    pub records: Vec<u64>,
    /// The ended transactions. Each check with the producer stores a half message again at the end of the half topic's
    /// queue, so a transaction is named by the queue offset of its original half message.
    pub halves: Vec<u64>,
}

/// Names a delivery in progress.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(usize);

#[derive(Default)]
pub struct Deliveries {
    /// What has finished since the last call of [`Self::take_unlogged`].
    unlogged: Finished,
    /// For each delivery in progress, the end offset of the commit log when the delivery began.
    in_progress: Slab<u64>,
    /// The timer and delay services look up each due message here. It is never cleared, so it holds at most
    /// [`FINISHED_MAX`] offsets.
    inherited_records: HashSet<u64>,
    /// Needs no limit, because the transaction service takes them all during the start.
    inherited_halves: Vec<u64>,
    next_list: u64,
}

impl Deliveries {
    /// Marks a delivery as in progress. Its copy will be stored at or after `log_end`.
    pub fn begin(&mut self, log_end: u64) -> Ticket {
        Ticket(self.in_progress.insert(log_end))
    }

    pub fn end(&mut self, ticket: Ticket) {
        self.in_progress.remove(ticket.0);
    }

    pub fn is_idle(&self) -> bool {
        self.in_progress.is_empty()
    }

    /// Adds a timer or delayed message to the next list, by its commit log offset.
    pub fn add_record(&mut self, phy: u64) {
        if self.unlogged.records.len() < FINISHED_MAX {
            self.unlogged.records.push(phy);
        }
    }

    /// Adds a transaction to the next list. `first_offset` names it as in [`Finished::halves`].
    pub fn add_half(&mut self, first_offset: u64) {
        if self.unlogged.halves.len() < FINISHED_MAX {
            self.unlogged.halves.push(first_offset);
        }
    }

    /// Takes the next list.
    pub fn take_unlogged(&mut self) -> Finished {
        mem::take(&mut self.unlogged)
    }

    /// The commit log offset before which every delivery is in a list, the next one included.
    pub fn listed_to(&self, log_end: u64) -> u64 {
        // A delivery in progress is in no list yet, and its copy can be anywhere after the point where it began.
        self.in_progress.iter().map(|(_, began_at)| *began_at).fold(log_end, u64::min)
    }

    /// Registers what a list of the previous master names.
    pub fn inherit(&mut self, finished: &Finished) {
        let capacity = FINISHED_MAX.saturating_sub(self.inherited_records.len());
        self.inherited_records.extend(finished.records.iter().take(capacity));
        self.inherited_halves.extend(&finished.halves);
    }

    /// Like [`Self::inherit`], for deliveries that are in no list yet. Also adds them to the next one.
    pub fn inherit_unlisted(&mut self, finished: Finished) {
        self.inherit(&finished);
        self.unlogged.records.extend(finished.records);
        self.unlogged.halves.extend(finished.halves);
    }

    pub fn has_inherited_record(&self, phy: u64) -> bool {
        self.inherited_records.contains(&phy)
    }

    pub fn take_inherited_halves(&mut self) -> Vec<u64> {
        mem::take(&mut self.inherited_halves)
    }

    /// The end of the state log's queue, so whatever finishes from now on is listed at or after this queue offset.
    pub fn next_list(&self) -> u64 {
        self.next_list
    }

    pub fn set_next_list(&mut self, offset: u64) {
        self.next_list = offset;
    }
}

/// The prepared transaction offset that names the waiting record `source` in its copy.
pub fn link(source: &Record<'_>) -> i64 {
    SOURCE_BIT | source.phy_offset
}

/// The commit log offset that [`link`] has put into this record, if any.
pub fn source_of(copy: &Record<'_>) -> Option<u64> {
    let link = copy.prepared_transaction_offset;
    if link & SOURCE_BIT == 0 {
        return None;
    }
    // A negative value can have the bit too, and stays negative. A true source precedes its copy.
    let source = link & !SOURCE_BIT;
    (0..copy.phy_offset).contains(&source).then_some(source as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use uringmq_proto::record::{self, Found};

    #[test]
    fn the_lists_cover_the_log_only_up_to_the_oldest_delivery_in_progress() {
        let mut deliveries = Deliveries::default();
        let older = deliveries.begin(100);
        let newer = deliveries.begin(200);
        assert_eq!(deliveries.listed_to(300), 100);
        deliveries.end(older);
        assert_eq!(deliveries.listed_to(300), 200);
        assert!(!deliveries.is_idle());
        deliveries.end(newer);
        assert_eq!(deliveries.listed_to(300), 300);
        assert!(deliveries.is_idle());
    }

    #[test]
    fn only_what_no_list_names_yet_is_listed() {
        let mut deliveries = Deliveries::default();
        deliveries.inherit(&Finished { records: vec![10], halves: vec![1] });
        deliveries.inherit_unlisted(Finished { records: vec![20], halves: vec![2] });
        deliveries.add_record(30);
        deliveries.add_half(3);
        let list = deliveries.take_unlogged();
        assert_eq!((list.records, list.halves), (vec![20, 30], vec![2, 3]));
        assert!(deliveries.take_unlogged().records.is_empty());
        assert_eq!([10, 20, 30].map(|phy| deliveries.has_inherited_record(phy)), [true, true, false]);
        assert_eq!(deliveries.take_inherited_halves(), [1, 2]);
    }

    #[test]
    fn a_full_list_takes_no_more() {
        let mut deliveries = Deliveries::default();
        for offset in 0..=FINISHED_MAX as u64 {
            deliveries.add_record(offset);
            deliveries.add_half(offset);
        }
        let list = deliveries.take_unlogged();
        assert_eq!((list.records.len(), list.halves.len()), (FINISHED_MAX, FINISHED_MAX));
    }

    #[test]
    fn only_a_link_to_an_earlier_record_names_a_source() {
        let bytes = testing::record("T", "");
        let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("a record") };
        let link_to = |phy_offset| link(&Record { phy_offset, ..record });
        for (prepared_transaction_offset, want) in [
            (0, None),
            (500, None), // a commit
            (link_to(0), Some(0)),
            (link_to(699), Some(699)),
            (link_to(700), None),
            (-1, None),
        ] {
            let copy = Record { phy_offset: 700, prepared_transaction_offset, ..record };
            assert_eq!(source_of(&copy), want, "{prepared_transaction_offset}");
        }
    }
}
