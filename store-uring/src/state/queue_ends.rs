//! Records where each consume queue ended at a clean shutdown, so that the next start can detect a queue that lost
//! entries or all its files. Only UringMQ writes this file. Without it, or after the Apache broker has run, such a loss
//! is detected only when recovery meets a newer record of the queue.
//!
//! `<root>/config/queueEnds.json` holds the queue ends and the checkpoint they belong to. It is ignored if the
//! checkpoint differs.
use crate::StoreError;
use crate::io::Io;
use crate::state::checkpoint::Checkpoint;
use crate::state::json_table::{self, Broken};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use uringmq_proto::store_files;
use uringmq_proto::types::QueueOffset;

pub(crate) type Ends = BTreeMap<String, BTreeMap<u32, u64>>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedQueueEnds {
    physic_ms: i64,
    logics_ms: i64,
    index_ms: i64,
    logics_phy: u64,
    /// Each queue's next offset, by topic and queue id.
    queues: Ends,
}

fn path(root: &Path) -> PathBuf {
    store_files::QUEUE_ENDS.path(root)
}

/// Saves the queue ends during a clean shutdown, after the last checkpoint and before `abort` is deleted. `queues`
/// yields each queue's topic, id and next offset.
pub async fn write<'a, I: Io>(
    io: &I,
    root: &Path,
    checkpoint: &Checkpoint,
    queues: impl IntoIterator<Item = (&'a str, u32, QueueOffset)>,
) -> Result<(), StoreError> {
    let mut ends = Ends::new();
    for (topic, queue, max) in queues.into_iter().filter(|(_, _, max)| max.0 > 0) {
        ends.entry(topic.to_owned()).or_default().insert(queue, max.0);
    }
    let saved = SavedQueueEnds {
        physic_ms: checkpoint.physic_ms,
        logics_ms: checkpoint.logics_ms,
        index_ms: checkpoint.index_ms,
        logics_phy: checkpoint.logics_phy.0,
        queues: ends,
    };
    let text = serde_json::to_vec(&saved).expect("strings and numbers");
    json_table::save(io, &path(root), &text).await
}

/// Loads the saved queue ends. Returns `None` if they are missing, corrupt, or belong to a different checkpoint.
pub(crate) async fn read<I: Io>(io: &I, root: &Path, checkpoint: &Checkpoint) -> Result<Option<Ends>, StoreError> {
    let parse = |text: &[u8]| serde_json::from_slice::<SavedQueueEnds>(text).map_err(|e| e.to_string());
    let saved = match json_table::load_private(io, &path(root), Broken::Refuse, parse).await {
        Ok(saved) => saved,
        Err(StoreError::Refused { path, what }) => {
            tracing::warn!(path = %path.display(), what, "failed to load the saved consume queue ends; ignoring them");
            None
        }
        Err(e) => return Err(e),
    };
    Ok(saved
        .filter(|m| {
            (m.physic_ms, m.logics_ms, m.index_ms, m.logics_phy)
                == (checkpoint.physic_ms, checkpoint.logics_ms, checkpoint.index_ms, checkpoint.logics_phy.0)
        })
        .map(|m| m.queues))
}
