//! Marks a replica's store that has been a master without the controllers. Its epochs do not show those writes, so its
//! records must be compared with the next master's.
use super::epoch_file;
use std::path::Path;
use uringmq_broker_shard::Io;
use uringmq_proto::store_files::LED_WITHOUT_CONTROLLER as MARKER;
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::state::small_file::SmallFile;

/// Call it at the start of a master without a controller.
pub(crate) async fn mark(io: &Io, root: &Path) -> Result<(), StoreError> {
    if io.metadata(&epoch_file::path(root)).await.is_err() || may_exist(io, root).await {
        return Ok(());
    }
    let saved = MARKER.save(io, root, &true).await;
    saved.or_else(|error| if error.is_no_space() { Ok(()) } else { Err(error) })
}

pub(crate) async fn may_exist(io: &Io, root: &Path) -> bool {
    io.metadata(&MARKER.path(root)).await.is_ok()
}

/// Call it once the log is that of the group's master. A mark that stays only causes another comparison.
pub(crate) async fn forget(io: &Io, root: &Path) {
    let _ = io.remove(&MARKER.path(root)).await;
}
