//! Copies a segment from a peer into this log's file for it. Only verified records are written, from front to back, so
//! the copy can be interrupted at any point.
use super::Files;
use crate::replication::peers::calls::SyncError;
use crate::replication::peers::replica::{CHUNK_BYTES, Replica};
use std::ops::Range;
use uringmq_broker_rules::repair::segment_copy::{Unusable, Window};
use uringmq_proto::record::BLANK_BYTES_MIN;
use uringmq_store::StoreError;
use uringmq_store::commit_log::retention::SpaceLimits;
use uringmq_store::io::ALIGN;

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Unusable(#[from] Unusable),
    #[error(transparent)]
    Peer(#[from] SyncError),
    #[error(transparent)]
    Store(#[from] StoreError),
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
        let mut window = Window::at(range.start);
        let mut is_closed = false;
        for at in range.clone().step_by(CHUNK_BYTES) {
            let bytes = (range.end - at).min(CHUNK_BYTES as u64) as usize;
            let theirs = peer.read(at, bytes).await?;
            if theirs.len() != bytes {
                return Err(Unusable::Lacks(at + theirs.len() as u64).into());
            }
            let own = self.files.read(at, bytes.next_multiple_of(ALIGN)).await?;
            window.extend(&own, &theirs);
            is_closed = window.take_records(range.start + self.files.segment_bytes())?;
            let whole_blocks = window.taken() - window.taken() % ALIGN;
            self.write(&window, whole_blocks).await?;
            window.advance(whole_blocks);
            if is_closed {
                break;
            }
        }
        if is_closed {
            self.write(&window, (window.taken() + BLANK_BYTES_MIN).next_multiple_of(ALIGN)).await?;
            return Ok(self.files.set_modified(range.start, window.last_store_ms().unwrap_or(0)).await?);
        }
        window.check_end()?;
        if !self.is_log_open {
            self.write(&window, window.own().len()).await?;
        }
        Ok(())
    }

    async fn write(&self, window: &Window, bytes: usize) -> Result<(), StoreError> {
        if bytes == 0 {
            return Ok(());
        }
        if window.start() == self.files.start_of(window.start()) {
            self.files.restore_length(window.start(), self.limits).await?;
        }
        self.files.write(window.start(), &window.own()[..bytes]).await
    }
}
