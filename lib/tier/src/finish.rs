//! The last upload of a master that stops.
use crate::error::{Result, TierError};
use crate::host::Progress;
use crate::tier::Tier;
use crate::write::writer::{RETRY, Writer};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const ATTEMPTS: usize = 3;

/// Clears a flag when it is dropped.
struct ClearOnDrop<'f>(&'f AtomicBool);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Tier {
    /// Uploads the rest of the commit log, which must no longer grow, and a snapshot.
    ///
    /// # Errors
    /// Fails on a slave, or if the tier still lacks something.
    pub fn finish(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.replica.membership.is_frozen() {
                return Ok(());
            }
            self.replica.is_finishing.store(true, Ordering::Release);
            let _clear = ClearOnDrop(&self.replica.is_finishing);
            self.on_writer(|writer| writer.finish().boxed()).await
        })
    }

    /// Whether [`Tier::finish`] is being awaited. The host must then respond although it is stopping.
    pub fn is_finishing(&self) -> bool {
        self.replica.is_finishing.load(Ordering::Acquire)
    }
}

impl Writer {
    async fn finish(&mut self) -> Result<()> {
        for _ in 1..ATTEMPTS {
            match self.upload_rest().await {
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY / 4).await,
                outcome => return outcome,
            }
        }
        self.upload_rest().await
    }

    async fn upload_rest(&mut self) -> Result<()> {
        self.lead().await?;
        let progress = Progress { period: Duration::ZERO, ..self.host.progress().await? };
        // The first pass also commits a pending snapshot, which would keep the last one from being taken.
        while self.upload(&progress).await? {}
        self.take_snapshot(&progress).await?;
        while self.upload(&progress).await? {}
        if self.state().log_end < progress.log_end || self.snapshots.named_from().is_some() {
            return Err(TierError::Unavailable("the end of the commit log is not on all replicas in sync".into()));
        }
        self.finish_late_upload().await
    }
}
