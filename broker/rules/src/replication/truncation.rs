//! Whether a slave may remove the part of its log that its master lacks. `slaveTruncateBytesMax` limits the removal of
//! records that may have been acknowledged.
use std::ops::Range;

/// Divides the slave's log into the records that it keeps and those that a truncation removes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Divergence {
    /// The log offset of the last kept record.
    pub last_kept: u64,
    /// The end of that record, and so of the truncated log. It is 0 as long as no kept record was found.
    pub new_end: u64,
    /// The number of complete records after `new_end`.
    pub removed_records: u64,
    /// The log offset of the first of them. It is beyond `new_end` if a segment ends in between.
    pub first_removed: Option<u64>,
}

impl Divergence {
    /// Counts the log's next record as kept.
    pub fn keep(&mut self, record: Range<u64>) {
        self.last_kept = record.start;
        self.new_end = record.end;
    }

    /// Counts the log's next record as removed.
    pub fn remove(&mut self, record: Range<u64>) {
        self.removed_records += 1;
        self.first_removed.get_or_insert(record.start);
    }

    /// Whether a log that ends at `own_end` may be truncated if any record may have been acknowledged. An incomplete
    /// record cannot have been.
    pub fn is_within_limit(&self, own_end: u64, bytes_max: u64) -> bool {
        self.removed_records == 0 || own_end - self.new_end <= bytes_max
    }
}

/// Controller mode: a truncation of the log from `own_end` to `common_end`, up to which it has its master's epochs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EpochCut {
    pub own_end: u64,
    pub common_end: u64,
    pub bytes_max: u64,
}

impl EpochCut {
    /// The limit applies only if a record is removed that the whole SyncStateSet had, which is one before
    /// `confirmed_end`.
    pub fn is_allowed(&self, divergence: &Divergence, confirmed_end: u64) -> bool {
        let removes_confirmed = divergence.first_removed.is_some_and(|first| first < confirmed_end);
        !removes_confirmed || self.own_end.saturating_sub(self.common_end) <= self.bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log of 100-byte records, which keeps the first two.
    fn removing(records: u64) -> Divergence {
        let mut divergence = Divergence::default();
        divergence.keep(0..100);
        divergence.keep(100..200);
        for index in 2..2 + records {
            divergence.remove(index * 100..index * 100 + 100);
        }
        divergence
    }

    #[test]
    fn a_divergence_names_the_records_on_both_sides_of_the_cut() {
        let expected = Divergence { last_kept: 100, new_end: 200, removed_records: 3, first_removed: Some(200) };
        assert_eq!(removing(3), expected);
    }

    #[test]
    fn without_epochs_the_limit_spares_only_an_incomplete_record() {
        for (records, own_end, bytes_max, is_allowed) in
            [(0, 250, 0, true), (1, 300, 0, false), (1, 350, 149, false), (1, 350, 150, true)]
        {
            assert_eq!(removing(records).is_within_limit(own_end, bytes_max), is_allowed, "{own_end}, {bytes_max}");
        }
    }

    #[test]
    fn with_epochs_the_limit_applies_only_if_a_confirmed_record_is_removed() {
        for (records, confirmed_end, bytes_max, is_allowed) in
            [(2, 200, 0, true), (2, 300, 0, false), (2, 300, 249, false), (2, 300, 250, true), (0, 300, 0, true)]
        {
            let cut = EpochCut { own_end: 250 + records * 100, common_end: 200, bytes_max };
            assert_eq!(cut.is_allowed(&removing(records), confirmed_end), is_allowed, "{confirmed_end}, {bytes_max}");
        }
    }
}
