//! Stores due timer and delayed messages in their real topics. Shard 0 decides what is due. On a broker with so many
//! shards that shard 0 owns no queues, another shard encodes each large batch, so that shard 0 can keep serving the
//! other delay levels and enqueuing timers.
use crate::base::error::stopping;
use crate::base::placement::{self, ShardId};
use crate::delivery::light_queues;
use crate::shard::Shard;
use crate::shard::appends::{Gathered, Receipt};
use std::rc::Rc;
use uringmq_proto::record::{self, Found, Record};
use uringmq_store::StoreError;

/// The smallest batch of due messages that shard 0 hands to another shard for encoding. Encoding fewer messages takes
/// less time than waking that shard.
const SHARED_BATCH_MIN: usize = 16;

/// Why a due message was not copied to its real topic.
pub(super) enum CopyError {
    /// A permanent failure, with its reason.
    Never(&'static str),
    NotNow(StoreError),
}

impl From<StoreError> for CopyError {
    fn from(error: StoreError) -> Self {
        match error {
            // The size limit was lowered after the message was accepted.
            StoreError::TooLarge { .. } => CopyError::Never("message exceeds this broker's size limit"),
            other => CopyError::NotNow(other),
        }
    }
}

pub(super) fn parse(stored: &[u8]) -> Result<Record<'_>, CopyError> {
    match record::parse(stored, false) {
        Ok(Found::Record(record)) => Ok(record),
        _ => Err(CopyError::Never("entry does not point to a record")),
    }
}

/// Chooses the shard that re-encodes this batch of due messages for their real topics.
pub(super) fn encoder<'a>(shard: &Shard, mut batch: impl ExactSizeIterator<Item = &'a [u8]>) -> ShardId {
    let serving = placement::serving(shard.shards);
    let stays = batch.len() < SHARED_BATCH_MIN
        || serving.contains(&shard.id)
        || batch.any(|stored| light_queues::are_named_in(shard, stored));
    if stays { shard.id } else { fastrand::u16(serving) }
}

/// Calls `gather` for each item in order on the shard `encoder`, and returns the items when their copies are stored.
pub(super) async fn store<T: Send + 'static>(
    shard: &Rc<Shard>,
    encoder: ShardId,
    items: Vec<T>,
    gather: fn(&Shard, &T) -> Result<Gathered, CopyError>,
) -> Result<Vec<(T, Result<Receipt, CopyError>)>, StoreError> {
    let stored = shard.run_on(encoder, move |encoder| async move {
        let gathered = Vec::from_iter(items.iter().map(|item| gather(&encoder, item)));
        encoder.push_appends();
        let mut outcomes = Vec::with_capacity(items.len());
        for (item, copy) in items.into_iter().zip(gathered) {
            outcomes.push((item, async { Ok(copy?.stored().await?) }.await));
        }
        outcomes
    });
    stored.await.ok_or_else(stopping)
}
