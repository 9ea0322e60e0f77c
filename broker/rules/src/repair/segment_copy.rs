//! Verifies a peer's copy of a segment record by record, and merges it into this log's bytes. A fetched record never
//! replaces another intact one.
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::record::{self, BLANK_BYTES_MIN, Found, RecordError};

/// Why a peer's copy cannot be used, with the log offset of the record.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error("its copy has no intact record at {0}")]
    Lacks(u64),
    #[error("its record at {0} differs from this log's")]
    Differs(u64),
}

/// The same part of both logs. It begins at a block.
#[derive(Default)]
pub struct Window {
    from: u64,
    own: Vec<u8>,
    theirs: Vec<u8>,
    /// The number of leading bytes that were verified and copied into `own`.
    taken: usize,
    last_store_ms: Option<i64>,
}

impl Window {
    pub fn at(from: u64) -> Self {
        Window { from, ..Window::default() }
    }

    /// The log offset of the first byte.
    pub fn start(&self) -> u64 {
        self.from
    }

    /// This log's bytes, with the records that were taken.
    pub fn own(&self) -> &[u8] {
        &self.own
    }

    pub fn taken(&self) -> usize {
        self.taken
    }

    /// The store time of the last record that was taken.
    pub fn last_store_ms(&self) -> Option<i64> {
        self.last_store_ms
    }

    /// Adds the next bytes of both logs. `own` is at least as long as `theirs`.
    pub fn extend(&mut self, own: &[u8], theirs: &[u8]) {
        self.own.extend_from_slice(own);
        self.theirs.extend_from_slice(theirs);
    }

    /// Fails if the peer's bytes end inside a record.
    pub fn check_end(&self) -> Result<(), Unusable> {
        if self.taken < self.theirs.len() {
            return Err(Unusable::Lacks(self.from + self.taken as u64));
        }
        Ok(())
    }

    /// Copies the peer's complete records into `own`. Returns true once it has copied the head of the closing blank
    /// record, which `taken` does not count.
    pub fn take_records(&mut self, segment_end: u64) -> Result<bool, Unusable> {
        loop {
            let at = self.from + self.taken as u64;
            let (own, theirs) = (&mut self.own[self.taken..], &self.theirs[self.taken..]);
            let (bytes, is_last) = match record::parse(theirs, true) {
                Ok(Found::Record(record)) if record.phy_offset as u64 == at => {
                    self.last_store_ms = Some(record.store_timestamp_ms);
                    (record.bytes, false)
                }
                Ok(Found::Blank { bytes }) if at + bytes as u64 == segment_end && self.last_store_ms.is_some() => {
                    (BLANK_BYTES_MIN, true)
                }
                Err(RecordError::Short { wants, .. }) if wants <= LARGE_FRAME_BYTES_MAX => return Ok(false),
                _ => return Err(Unusable::Lacks(at)),
            };
            if contradicts(own, &theirs[..bytes]) {
                return Err(Unusable::Differs(at));
            }
            own[..bytes].copy_from_slice(&theirs[..bytes]);
            if is_last {
                return Ok(true);
            }
            self.taken += bytes;
        }
    }

    /// Drops the first `bytes`, which were taken and written.
    pub fn advance(&mut self, bytes: usize) {
        self.own.drain(..bytes);
        self.theirs.drain(..bytes);
        self.from += bytes as u64;
        self.taken -= bytes;
    }
}

/// Whether `own` begins with another record than `theirs`. One that has only lost bytes is the same record.
fn contradicts(own: &[u8], theirs: &[u8]) -> bool {
    let may_be_intact = matches!(record::parse(own, true), Ok(Found::Record(_)) | Err(RecordError::Short { .. }));
    may_be_intact && !own.starts_with(theirs) && own.iter().zip(theirs).any(|(own, theirs)| own != theirs && *own != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::new_record;

    fn record_with(body: &[u8]) -> Vec<u8> {
        let new = new_record("T", "a\u{1}b\u{2}", body);
        let mut bytes = Vec::new();
        record::encode(&mut bytes, &new).unwrap();
        bytes
    }

    #[test]
    fn only_an_intact_record_is_copied_and_never_over_another() {
        let take = |own: &[u8], theirs: &[u8]| {
            let mut window = Window { own: own.to_vec(), theirs: theirs.to_vec(), ..Window::default() };
            window.own.resize(4096, 0);
            window.take_records(1 << 20).map(|_| window.own[..window.taken].to_vec())
        };
        let good = record_with(b"100");
        let mut damaged = good.clone();
        damaged[88] ^= 8;
        (0..=good.len()).for_each(|kept| assert_eq!(take(&good[..kept], &good).unwrap(), good));
        assert_eq!(take(&damaged, &good).unwrap(), good);
        assert!(matches!(take(&[], &damaged), Err(Unusable::Lacks(0))));
        assert!(matches!(take(&record_with(b"900"), &good), Err(Unusable::Differs(0))));
    }

    #[test]
    fn a_record_is_taken_once_its_last_byte_has_arrived() {
        let good = record_with(b"100");
        let (head, tail) = good.split_at(50);
        let mut window = Window::at(0);
        window.extend(&vec![0; head.len()], head);
        assert_eq!(window.take_records(1 << 20), Ok(false));
        assert_eq!(window.check_end(), Err(Unusable::Lacks(0)));
        window.extend(&vec![0; tail.len()], tail);
        assert_eq!(window.take_records(1 << 20), Ok(false));
        assert_eq!(window.check_end(), Ok(()));
        window.advance(head.len());
        assert_eq!((window.start(), window.taken(), window.own()), (50, tail.len(), tail));
    }

    #[test]
    fn only_a_blank_record_that_follows_another_and_fills_the_segment_closes_it() {
        const BLANK_BYTES: u32 = 64;
        let good = record_with(b"100");
        let end = good.len() as u64;
        for (before, segment_end, expected) in [
            (&good[..], end + 64, Ok(true)),
            (&good[..], end + 65, Err(Unusable::Lacks(end))),
            (&[][..], 64, Err(Unusable::Lacks(0))),
        ] {
            let mut theirs = [before, &BLANK_BYTES.to_be_bytes(), &record::MAGIC_BLANK.to_be_bytes()].concat();
            theirs.resize(before.len() + BLANK_BYTES as usize, 0);
            let mut window = Window::at(0);
            window.extend(&vec![0; theirs.len()], &theirs);
            assert_eq!(window.take_records(segment_end), expected, "{segment_end}");
        }
    }
}
