//! Copies a segment from a peer into this log's file for it. Only verified records are written, from front to back, so
//! the copy can be interrupted at any point.
use super::Files;
use crate::replication::peers::calls::SyncError;
use crate::replication::peers::replica::{CHUNK_BYTES, Replica};
use std::ops::Range;
use uringmq_proto::frame::LARGE_FRAME_BYTES_MAX;
use uringmq_proto::record::{self, BLANK_BYTES_MIN, Found, RecordError};
use uringmq_store::StoreError;
use uringmq_store::commit_log::retention::SpaceLimits;
use uringmq_store::io::ALIGN;

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("its copy has no intact record at {0}")]
    Lacks(u64),
    #[error("its record at {0} differs from this log's")]
    Differs(u64),
    #[error(transparent)]
    Peer(#[from] SyncError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The same part of both logs. It begins at a block.
#[derive(Default)]
struct Window {
    from: u64,
    own: Vec<u8>,
    theirs: Vec<u8>,
    /// The number of leading bytes that were verified and copied into `own`.
    taken: usize,
    last_store_ms: Option<i64>,
}

impl Window {
    /// Copies the peer's complete records into `own`. Returns true once it has copied the head of the closing blank record,
    /// which `taken` does not count.
    fn take_records(&mut self, segment_end: u64) -> Result<bool, FetchError> {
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
                _ => return Err(FetchError::Lacks(at)),
            };
            if contradicts(own, &theirs[..bytes]) {
                return Err(FetchError::Differs(at));
            }
            own[..bytes].copy_from_slice(&theirs[..bytes]);
            if is_last {
                return Ok(true);
            }
            self.taken += bytes;
        }
    }

    fn advance(&mut self, bytes: usize) {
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

pub(super) struct Fetcher<'a> {
    pub files: &'a Files,
    pub limits: SpaceLimits,
    /// Whether a writer runs. It owns the last, partly filled block of the log.
    pub is_log_open: bool,
}

impl Fetcher<'_> {
    /// Copies `range`, which begins with a segment and ends with it or with one of its records.
    pub(crate) async fn copy(&self, peer: &Replica, range: Range<u64>) -> Result<(), FetchError> {
        let mut window = Window { from: range.start, ..Window::default() };
        let mut is_closed = false;
        for at in range.clone().step_by(CHUNK_BYTES) {
            let bytes = (range.end - at).min(CHUNK_BYTES as u64) as usize;
            let theirs = peer.read(at, bytes).await?;
            if theirs.len() != bytes {
                return Err(FetchError::Lacks(at + theirs.len() as u64));
            }
            window.theirs.extend_from_slice(&theirs);
            window.own.extend_from_slice(&self.files.read(at, bytes.next_multiple_of(ALIGN)).await?);
            is_closed = window.take_records(range.start + self.files.segment_bytes())?;
            let whole_blocks = window.taken - window.taken % ALIGN;
            self.write(&window, whole_blocks).await?;
            window.advance(whole_blocks);
            if is_closed {
                break;
            }
        }
        if is_closed {
            self.write(&window, (window.taken + BLANK_BYTES_MIN).next_multiple_of(ALIGN)).await?;
            return Ok(self.files.set_modified(range.start, window.last_store_ms.unwrap_or(0)).await?);
        }
        if window.taken < window.theirs.len() {
            return Err(FetchError::Lacks(window.from + window.taken as u64));
        }
        if !self.is_log_open {
            self.write(&window, window.own.len()).await?;
        }
        Ok(())
    }

    async fn write(&self, window: &Window, bytes: usize) -> Result<(), StoreError> {
        if bytes == 0 {
            return Ok(());
        }
        if window.from == self.files.start_of(window.from) {
            self.files.restore_length(window.from, self.limits).await?;
        }
        self.files.write(window.from, &window.own[..bytes]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::testing::new_record;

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
            window.own.resize(ALIGN, 0);
            window.take_records(1 << 20).map(|_| window.own[..window.taken].to_vec())
        };
        let good = record_with(b"100");
        let mut damaged = good.clone();
        damaged[88] ^= 8;
        (0..=good.len()).for_each(|kept| assert_eq!(take(&good[..kept], &good).unwrap(), good));
        assert_eq!(take(&damaged, &good).unwrap(), good);
        assert!(matches!(take(&[], &damaged), Err(FetchError::Lacks(0))));
        assert!(matches!(take(&record_with(b"900"), &good), Err(FetchError::Differs(0))));
    }
}
