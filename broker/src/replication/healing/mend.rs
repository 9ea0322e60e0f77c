//! Computes the correct contents of a commit log range from the replicas' copies of it. Does no I/O.
//!
//! A record's CRC covers only its body. Other damage shows only as a difference between the copies, and the majority
//! decides it.
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::record::{self, Found, Record, RecordError};

/// The replicas' copies of one byte range of a commit log segment.
pub(super) struct Window {
    /// The log offset of the first byte.
    pub from: u64,
    pub segment_end: u64,
    /// No record of this segment ends after this offset.
    pub limit: u64,
    pub own: Vec<u8>,
    /// The peers' copies, which may be shorter than `own`.
    pub others: Vec<Vec<u8>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RepairResult {
    /// The log offset of the first record that was not examined.
    pub next: u64,
    /// The size in bytes of the record at `next` if it extends past the window; otherwise 0.
    pub wants: usize,
    /// The log offsets of the repaired records.
    pub repaired: Vec<u64>,
    pub unrepaired: Vec<u64>,
}

impl Window {
    fn record<'a>(&self, copy: &'a [u8], at: usize) -> Option<Record<'a>> {
        match record::parse(copy.get(at..)?, true) {
            Ok(Found::Record(found)) if found.phy_offset as u64 == self.from + at as u64 => Some(found),
            _ => None,
        }
    }

    /// Returns the local copy's record at log offset `at`, if it is intact.
    pub fn own_record(&self, at: u64) -> Option<&[u8]> {
        let at = (at - self.from) as usize;
        self.record(&self.own, at).map(|found| &self.own[at..at + found.bytes])
    }

    fn is_blank(&self, copy: &[u8], at: usize) -> bool {
        let found = record::parse(copy.get(at..).unwrap_or_default(), false);
        matches!(found, Ok(Found::Blank { bytes }) if self.from + (at + bytes) as u64 == self.segment_end)
    }

    /// Returns the declared size of the record at `at`, if the size is plausible and the record extends past the
    /// window.
    fn overhang(&self, copy: &[u8], at: usize) -> Option<usize> {
        let Err(RecordError::Short { wants, .. }) = record::parse(copy.get(at..)?, false) else { return None };
        let is_possible = wants <= LARGE_FRAME_BYTES_MAX && self.from + (at + wants) as u64 <= self.limit;
        (is_possible && at + wants > self.own.len()).then_some(wants)
    }

    /// Returns the local copy with each byte set to the majority value, and the positions where no value has a
    /// majority.
    fn vote(&self) -> (Vec<u8>, Vec<usize>) {
        let (mut voted, mut ties) = (self.own.clone(), Vec::new());
        if self.others.iter().all(|other| self.own.starts_with(other)) {
            return (voted, ties);
        }
        for (at, own) in self.own.iter().enumerate() {
            let all = || [own].into_iter().chain(self.others.iter().filter_map(|other| other.get(at)));
            match all().find(|byte| 2 * all().filter(|other| other == byte).count() > all().count()) {
                Some(byte) => voted[at] = *byte,
                None => ties.push(at),
            }
        }
        (voted, ties)
    }

    /// Repairs the local copy, starting with the record at log offset `start`.
    pub fn repair(&mut self, start: u64) -> RepairResult {
        let ((voted, ties), mut findings) = (self.vote(), RepairResult::default());
        let (mut at, mut result) = ((start - self.from) as usize, self.own.clone());
        let copies = Vec::from_iter([&voted, &self.own].into_iter().chain(&self.others));
        while at < self.own.len() {
            let (offset, own) = (self.from + at as u64, self.record(&self.own, at));
            // Never replace an intact body: a different intact body would be another message, from a diverged log.
            let fits =
                |found: &Record<'_>| own.as_ref().is_none_or(|own| own.bytes == found.bytes && own.body == found.body);
            let record = copies.iter().find_map(|copy| Some((*copy, self.record(copy, at).filter(fits)?.bytes)));
            if record.is_none()
                && let Some(wants) = copies.iter().filter_map(|copy| self.overhang(copy, at)).min()
            {
                findings.wants = wants;
                break;
            }
            let blank =
                || Some((*copies.iter().find(|copy| self.is_blank(copy, at))?, (self.segment_end - offset) as usize));
            let Some((best, bytes)) = record.or_else(blank) else {
                findings.unrepaired.push(offset);
                let has_record = |at: &usize| copies.iter().any(|copy| self.record(copy, *at).is_some());
                at = (at + 1..self.own.len()).find(has_record).unwrap_or(self.own.len());
                continue;
            };
            let range = at..best.len().min(at + bytes);
            let has_tie = ties.get(ties.partition_point(|tie| *tie < at)).is_some_and(|tie| range.contains(tie));
            let disputes = |other: &Vec<u8>| {
                self.record(other, at).is_some() && other.get(range.clone()) != best.get(range.clone())
            };
            if best[range.clone()] != self.own[range.clone()] {
                result[range.clone()].copy_from_slice(&best[range]);
                findings.repaired.push(offset);
            } else if has_tie && self.others.iter().any(disputes) {
                findings.unrepaired.push(offset);
            }
            at += bytes;
        }
        self.own = result;
        RepairResult { next: self.from + at as u64, ..findings }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::record::{MAGIC_BLANK, NewRecord};

    const SEGMENT: usize = 400;
    const RECORD: usize = 100;
    const FLAG: usize = 19;
    const BODY: usize = 88;

    /// Builds a segment of three records and the end-of-segment filler.
    fn segment(body: &[u8; 4]) -> Vec<u8> {
        let (mut log, host) = (Vec::new(), "127.0.0.1:1".parse().unwrap());
        for at in [0, RECORD, 2 * RECORD] {
            let new = NewRecord {
                topic: "T",
                queue_id: 0,
                flag: 0,
                sys_flag: 0,
                born_timestamp_ms: 0,
                born_host: host,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body,
                properties: "a\u{1}b\u{2}",
                more_properties: "",
            };
            assert_eq!(record::encode(&mut log, &new).unwrap(), RECORD);
            record::patch(&mut log[at..], 0, at as u64, 5);
        }
        log.extend([RECORD as u32, MAGIC_BLANK].into_iter().flat_map(u32::to_be_bytes));
        log.resize(SEGMENT, 0);
        log
    }

    fn damaged(places: &[usize]) -> Vec<u8> {
        let mut log = segment(b"body");
        places.iter().for_each(|at| log[*at] ^= 4);
        log
    }

    fn repair(own: Vec<u8>, others: &[Vec<u8>]) -> (Vec<u8>, RepairResult) {
        let mut window =
            Window { from: 0, segment_end: SEGMENT as u64, limit: SEGMENT as u64, own, others: others.to_vec() };
        let findings = window.repair(0);
        (window.own, findings)
    }

    #[test]
    fn every_byte_is_repaired_from_two_peers_and_none_is_copied_from_a_damaged_one() {
        for at in 0..SEGMENT {
            let untouched = RepairResult { next: SEGMENT as u64, ..RepairResult::default() };
            let repaired = RepairResult {
                repaired: vec![(at - at % RECORD) as u64],
                next: SEGMENT as u64,
                ..RepairResult::default()
            };
            let peers = [damaged(&[(at + 7) % SEGMENT]), damaged(&[])];
            assert_eq!(repair(damaged(&[at]), &peers), (damaged(&[]), repaired));
            assert_eq!(repair(damaged(&[]), &[damaged(&[at]), damaged(&[])]), (damaged(&[]), untouched));
        }
    }

    #[test]
    fn a_crc_outweighs_the_majority() {
        assert_eq!(repair(damaged(&[BODY]), &[damaged(&[BODY]), damaged(&[])]).0, damaged(&[]));
        assert_eq!(repair(damaged(&[]), &[damaged(&[BODY]), damaged(&[BODY])]).0, damaged(&[]));
        assert_eq!(repair(damaged(&[]), &[segment(b"else"), segment(b"else")]).0, damaged(&[]));
    }

    #[test]
    fn a_tie_and_damage_in_all_copies_are_reported_and_skipped() {
        let (own, findings) = repair(damaged(&[FLAG, RECORD + BODY, 2 * RECORD + BODY]), &[damaged(&[RECORD + BODY])]);
        assert_eq!(
            (own, findings.unrepaired, findings.repaired),
            (damaged(&[FLAG, RECORD + BODY]), vec![0, 100], vec![200])
        );
    }

    #[test]
    fn a_record_beyond_the_window_is_left_for_the_next() {
        let (_, findings) = repair(damaged(&[])[..150].to_vec(), &[]);
        assert_eq!(findings, RepairResult { next: 100, wants: RECORD, ..RepairResult::default() });
    }
}
