//! Computes the correct contents of a commit log range from the replicas' copies of it. Does no I/O.
//!
//! Only a checksum tells the good copy. A majority does not, because replicas copy from each other. Where copies differ
//! in bytes that no checksum covers, the difference is reported, and each replica keeps its own.
//!
//! A record's *seal* is a checksum of all its bytes. A record without one, as Apache's broker writes it, has a checksum
//! of its body, and perhaps one in a property that covers the rest. A *blank* record fills the rest of a segment.
//!
//! A *position* counts from the start of the window, and an *offset* from the start of the log. The caller
//! writes the result.
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::record::{self, BLANK_BYTES_MIN, Found, RecordError};

/// The replicas' copies of one byte range of a commit log segment.
pub struct Window {
    /// The log offset of the first byte.
    pub from: u64,
    pub segment_end: u64,
    /// No record of this segment ends after this offset.
    pub limit: u64,
    /// `forceVerifyPropCRC`.
    pub verifies_prop_crc: bool,
    pub own: Vec<u8>,
    /// The peers' copies, which may be shorter than `own`.
    pub others: Vec<Vec<u8>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// The log offset of the first record that was not examined.
    pub next: u64,
    /// The size in bytes of the record at `next` if it extends past the window; otherwise 0.
    pub wants: usize,
    /// The log offsets of the repaired records.
    pub repaired: Vec<u64>,
    /// Those of the records that no replica has intact, or whose equally good versions differ.
    pub unrepaired: Vec<u64>,
    /// The number of records that could be verified only in part.
    pub unsealed: u64,
}

/// One replica's version of a record, which passes the checks that it has.
#[derive(Clone, Copy)]
struct Version<'a> {
    bytes: &'a [u8],
    body: &'a [u8],
    /// Whether a checksum covers all its bytes.
    is_proven: bool,
}

impl Window {
    fn copies(&self) -> impl Iterator<Item = &[u8]> {
        [&self.own].into_iter().chain(&self.others).map(Vec::as_slice)
    }

    /// The version that `copy` has at `position` of the window, if it passes its checks.
    fn record<'a>(&self, copy: &'a [u8], position: usize) -> Option<Version<'a>> {
        let Ok(Found::Record(found)) = record::parse(copy.get(position..)?, true) else { return None };
        let bytes = &copy[position..position + found.bytes];
        let is_proven = record::is_sealed(bytes) || record::prop_crc_matches(bytes) == Some(true);
        let is_in_place = found.phy_offset as u64 == self.from + position as u64;
        let is_rejected = self.verifies_prop_crc && record::fails_prop_crc(bytes);
        (is_in_place && !is_rejected).then_some(Version { bytes, body: found.body, is_proven })
    }

    /// Returns the local copy's record at the log offset `offset`, if it is intact.
    pub fn own_record(&self, offset: u64) -> Option<&[u8]> {
        self.record(&self.own, (offset - self.from) as usize).map(|found| found.bytes)
    }

    /// Returns the best version of the record at `position`, and whether an equally good one differs from it. The local
    /// version wins a tie.
    fn best_record(&self, position: usize) -> Option<(Version<'_>, bool)> {
        let own = self.record(&self.own, position);
        let is_same =
            |copy: &[u8]| own.is_some_and(|own| copy.get(position..position + own.bytes.len()) == Some(own.bytes));
        let differing = self.others.iter().filter(|copy| !is_same(copy));
        let others = Vec::from_iter(differing.filter_map(|copy| self.record(copy, position)));
        // Never replace an intact body: a different intact body would be another message, from a diverged log.
        let may_replace_own =
            |it: &&Version<'_>| own.is_none_or(|own| own.bytes.len() == it.bytes.len() && own.body == it.body);
        // The first proven version wins, or else the first of all.
        let best = *own.iter().chain(others.iter().filter(may_replace_own)).min_by_key(|version| !version.is_proven)?;
        let is_as_good = |other: &Version<'_>| other.is_proven || !best.is_proven;
        let is_disputed = others.iter().any(|other| other.bytes != best.bytes && is_as_good(other));
        Some((best, is_disputed))
    }

    /// Returns a copy's bytes from `position` on, if they are the blank record that ends the segment. Prefers clean
    /// padding.
    fn best_blank(&self, position: usize) -> Option<&[u8]> {
        let blank = Ok(Found::Blank { bytes: (self.segment_end - self.from) as usize - position });
        let blanks =
            self.copies().filter_map(|copy| copy.get(position..)).filter(|it| record::parse(it, false) == blank);
        blanks.min_by_key(|it| it[BLANK_BYTES_MIN..].iter().any(|byte| *byte != 0))
    }

    /// Returns the position of the first record after the damaged one at `position`, or the end of the window.
    fn next_start(&self, position: usize) -> usize {
        let rest = |next: usize| ((self.segment_end - self.from) as usize - next) as u64;
        let begins = |copy: &[u8], next: usize| {
            let bytes = copy.get(next..).unwrap_or_default();
            // The head of a blank record: its size, and then its magic.
            let blank = (rest(next) << 32 | u64::from(record::MAGIC_BLANK)).to_be_bytes();
            record::begins_at(bytes, self.from + next as u64) || bytes.starts_with(&blank)
        };
        (position + 1..self.own.len())
            .find(|next| self.copies().any(|copy| begins(copy, *next)))
            .unwrap_or(self.own.len())
    }

    /// Returns the declared size of the record at `position`, if the size is plausible and the record extends past the
    /// window. Such a record cannot be judged yet, so the window ends before it.
    fn overhang(&self, copy: &[u8], position: usize) -> Option<usize> {
        let Err(RecordError::Short { wants, .. }) = record::parse(copy.get(position..)?, false) else { return None };
        let is_possible = wants <= LARGE_FRAME_BYTES_MAX && self.from + (position + wants) as u64 <= self.limit;
        (is_possible && position + wants > self.own.len() && !record::has_wrong_size(&copy[position..]))
            .then_some(wants)
    }

    /// Corrects `own`, starting with the record at log offset `start`.
    pub fn reconcile(&mut self, start: u64) -> Reconciled {
        let mut result = Reconciled::default();
        let mut position = (start - self.from) as usize;
        let mut corrected = self.own.clone();
        while position < self.own.len() {
            let offset = self.from + position as u64;
            // A blank record reaches to the end of the segment, so it can be longer than its bytes in the window.
            let (best, length) = if let Some((best, is_disputed)) = self.best_record(position) {
                if is_disputed {
                    result.unrepaired.push(offset);
                }
                if !best.is_proven {
                    result.unsealed += 1;
                }
                (best.bytes, best.bytes.len())
            } else if let Some(wants) = self.copies().filter_map(|copy| self.overhang(copy, position)).min() {
                result.wants = wants;
                break;
            } else if let Some(blank) = self.best_blank(position) {
                (blank, (self.segment_end - offset) as usize)
            } else {
                result.unrepaired.push(offset);
                position = self.next_start(position);
                continue;
            };
            if !self.own[position..].starts_with(best) {
                corrected[position..position + best.len()].copy_from_slice(best);
                result.repaired.push(offset);
            }
            position += length;
        }
        self.own = corrected;
        Reconciled { next: self.from + position as u64, ..result }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::new_record;
    use uringmq_proto::record::{Checksums, MAGIC_BLANK};

    const SEGMENT: usize = 4 * RECORD;
    const RECORD: usize = 114;
    const FLAG: usize = 19;
    const BODY: usize = 88;

    /// Builds a segment of three records and the end-of-segment filler.
    fn segment(body: &[u8], checksums: Checksums) -> Vec<u8> {
        let new = new_record("T", "a\u{1}b\u{2}", body);
        let mut log = Vec::new();
        for at in [0, RECORD, 2 * RECORD] {
            record::encode_with(&mut log, &new, checksums, SEGMENT).unwrap();
            assert_eq!(log.len(), at + RECORD);
            record::patch(&mut log[at..], 0, at as u64, 5);
        }
        log.extend([RECORD as u32, MAGIC_BLANK].into_iter().flat_map(u32::to_be_bytes));
        log.resize(SEGMENT, 0);
        log
    }

    fn damaged(places: &[usize]) -> Vec<u8> {
        let mut log = segment(b"body", Checksums::Seal);
        for at in places {
            log[*at] ^= 4;
        }
        log
    }

    fn reconcile(own: Vec<u8>, others: &[Vec<u8>]) -> (Vec<u8>, Reconciled) {
        let mut window = Window {
            from: 0,
            segment_end: SEGMENT as u64,
            limit: SEGMENT as u64,
            verifies_prop_crc: false,
            own,
            others: others.to_vec(),
        };
        let result = window.reconcile(0);
        (window.own, result)
    }

    #[test]
    fn every_byte_is_repaired_from_two_peers_and_none_is_copied_from_a_damaged_one() {
        for at in 0..SEGMENT {
            let untouched = Reconciled { next: SEGMENT as u64, ..Reconciled::default() };
            let repaired =
                Reconciled { repaired: vec![(at - at % RECORD) as u64], next: SEGMENT as u64, ..Reconciled::default() };
            let peers = [damaged(&[(at + 7) % SEGMENT]), damaged(&[])];
            assert_eq!(reconcile(damaged(&[at]), &peers), (damaged(&[]), repaired));
            assert_eq!(reconcile(damaged(&[]), &[damaged(&[at]), damaged(&[])]), (damaged(&[]), untouched));
        }
    }

    #[test]
    fn a_crc_outweighs_the_majority() {
        for at in [FLAG, BODY, RECORD - 2] {
            assert_eq!(reconcile(damaged(&[at]), &[damaged(&[at]), damaged(&[])]).0, damaged(&[]));
            assert_eq!(reconcile(damaged(&[]), &[damaged(&[at]), damaged(&[at])]).0, damaged(&[]));
        }
        let diverged = segment(b"else", Checksums::Seal);
        assert_eq!(reconcile(damaged(&[]), &[diverged.clone(), diverged]).0, damaged(&[]));
    }

    #[test]
    fn a_difference_that_no_checksum_covers_is_reported_and_not_voted_on() {
        let good = segment(&[7; 18], Checksums::Body);
        let mut bad = good.clone();
        bad[FLAG] ^= 1;
        let (own, result) = reconcile(good.clone(), &[bad.clone(), bad]);
        assert_eq!((own, result.unrepaired, result.unsealed), (good, vec![0], 3));
    }

    #[test]
    fn damage_in_all_copies_is_reported_for_each_record_and_skipped() {
        let lost = damaged(&[FLAG, RECORD + BODY]);
        let (own, result) = reconcile(damaged(&[FLAG, RECORD + BODY, 2 * RECORD + BODY]), std::slice::from_ref(&lost));
        assert_eq!((own, result.unrepaired, result.repaired), (lost, vec![0, 114], vec![228]));
    }

    #[test]
    fn a_record_beyond_the_window_is_left_for_the_next() {
        let (_, result) = reconcile(damaged(&[])[..150].to_vec(), &[]);
        assert_eq!(result, Reconciled { next: RECORD as u64, wants: RECORD, ..Reconciled::default() });
    }
}
