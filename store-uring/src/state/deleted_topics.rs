//! Records the commit log offset at which each topic was deleted. The topic's records before that offset belong to the
//! deleted topic, so recovery never rebuilds queues from them, even if the topic has since been recreated.
//!
//! `<root>/config/deletedTopics.json` maps each topic to its offset. An entry is dropped once the start of the log has
//! passed it. While a broker runs, the latest entries of a large table are in its [journal](super::journal::rows).
use crate::StoreError;
use crate::io::Io;
use crate::state::journal::rows::Versioned;
use crate::state::journal::{self, Journal};
use crate::state::json_table::{self, Broken};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use uringmq_proto::store_files::DELETED_TOPICS;
use uringmq_proto::types::PhyOffset;

/// Maps each deleted topic to the commit log offset at which it was deleted.
pub(crate) type Deleted = BTreeMap<String, u64>;

fn path(root: &Path) -> PathBuf {
    DELETED_TOPICS.path(root)
}

/// Loads the deletion offsets. A corrupt file is treated as empty: queues of deleted topics may then reappear, which is
/// not worth failing startup for.
pub async fn read<I: Io>(io: &I, root: &Path) -> Result<Deleted, StoreError> {
    let parse = |text: &[u8]| Versioned::<Deleted>::parse(text).map_err(|e| e.to_string());
    match json_table::load_private(io, &path(root), Broken::Refuse, parse).await {
        Ok(deleted) => {
            let mut deleted = deleted.unwrap_or_default();
            deleted.replay(io, root).await?;
            Ok(deleted.rows)
        }
        Err(StoreError::Refused { path, what }) => {
            tracing::warn!(path = %path.display(), what, "failed to load the offsets of deleted topics; ignoring them");
            Ok(Deleted::default())
        }
        Err(e) => Err(e),
    }
}

async fn write<I: Io>(io: &I, root: &Path, deleted: &Deleted) -> Result<(), StoreError> {
    json_table::save(io, &path(root), &serde_json::to_vec(deleted).expect("strings and numbers")).await?;
    if io.metadata(&journal::path::<Versioned<Deleted>>(root)).await.is_ok() {
        Journal::<I, Versioned<Deleted>>::new(io.clone(), root).remove().await?;
    }
    Ok(())
}

/// Persists the commit log offset at which each of `topics` was deleted, and drops entries that `log_min`, the log's
/// start, has passed. The log must be durable up to those offsets. Calls must not overlap.
pub async fn note<'a, I: Io>(
    io: &I,
    root: &Path,
    topics: impl IntoIterator<Item = (&'a str, PhyOffset)>,
    log_min: PhyOffset,
) -> Result<(), StoreError> {
    let mut deleted = read(io, root).await?;
    deleted.retain(|_, at| *at > log_min.0);
    deleted.extend(topics.into_iter().map(|(topic, below)| (topic.to_owned(), below.0)));
    write(io, root, &deleted).await
}

/// Clamps the deletion offsets to `end` after the log was truncated, so that new records are not attributed to a
/// deleted topic.
pub(crate) async fn lower<I: Io>(io: &I, root: &Path, deleted: &mut Deleted, end: u64) -> Result<(), StoreError> {
    if deleted.values().all(|at| *at <= end) {
        return Ok(());
    }
    for at in deleted.values_mut() {
        *at = (*at).min(end);
    }
    write(io, root, deleted).await
}
