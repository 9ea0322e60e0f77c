//! Moves a replica's log aside, so that it replicates from scratch. That is needed in two cases:
//!
//! - In controller mode, the replica is so far behind that its master has deleted the next bytes it needs (`slave.rs`).
//! - A slave, or any replica in controller mode, finds at its start that no segment has data any more
//!   (`whole_log/opening.rs`).
//!
//! The files cannot be moved while the broker uses them. So it saves an *order*, the file [`FRESH_START`] with the end
//! offset of the log, and restarts. [`carry_out`] then moves the log, and removes the order last, so that a start after
//! a crash repeats the steps.
use crate::replication::repair::Repair;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tracing::warn;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::Shard;
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::store_files::{self, FRESH_START, Follows, Format, StoreFile};
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::state::small_file::SmallFile;

/// The name prefix of the subdirectory that receives the old segments in each commit log directory. It sorts before
/// every segment, as Apache's broker requires.
const PREFIX: &str = "0-set-aside-";

/// Saves the order for a log that ends at `end`, and requests a restart. Runs on the replication shard.
pub(in crate::replication) async fn order(repair: &Repair, end: u64) -> Result<(), StoreError> {
    write_order(&repair.shard.io, &repair.shard.config(), end).await?;
    repair.replication.local().stop.request_restart();
    Ok(())
}

/// Only saves the order, for a caller that runs before recovery and calls [`carry_out`] itself.
pub(in crate::replication) async fn write_order(
    io: &uringmq_broker_shard::Io,
    config: &BrokerConfig,
    end: u64,
) -> Result<(), StoreError> {
    FRESH_START.save(io, &config.store_root, &end).await
}

/// Counts the logs that were moved aside and not yet deleted. Each has a subdirectory in every commit log directory, so
/// the first directory tells. The count is only a metric, so a failure to list counts as none.
pub(super) async fn count(shard: &Shard) -> u64 {
    let names = shard.io.list(&shard.config().log_dirs().all()[0]).await.unwrap_or_default();
    names.iter().filter(|name| name.to_string_lossy().starts_with(PREFIX)).count() as u64
}

/// If there is an order, moves the log aside and deletes the files built from it. Runs before recovery. The metadata
/// stays until the master's replaces it, so access control has no gap.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub(crate) fn carry_out(config: &BrokerConfig) -> Result<(), StoreError> {
    let order = FRESH_START.path(&config.store_root);
    // An unreadable order counts as none, because without its offset it cannot be told from a stale one.
    let Ok(ordered_end) = FRESH_START.read_copy::<u64>(&order) else { return Ok(()) };
    if has_grown_beyond(config, ordered_end) {
        return fs::remove_file(&order).map_err(|source| StoreError::File { op: "remove", path: order, source });
    }
    let aside_name = format!("{PREFIX}{ordered_end}");
    let done = set_aside(config, &aside_name, &order);
    done.map_err(|source| StoreError::File { op: "carry out", path: order, source })?;
    warn!(directory = aside_name, "starting with an empty commit log; delete the old one once this replica is in sync");
    Ok(())
}

/// Whether the order is stale, as one is that was restored from a backup. A log does not grow after its order is saved,
/// and has at most one segment allocated ahead. So a segment that starts later than that belongs to a newer log.
fn has_grown_beyond(config: &BrokerConfig, ordered_end: u64) -> bool {
    // If a directory cannot be listed, `set_aside` reports that.
    let files = Vec::from_iter(config.log_dirs().all().iter().flat_map(|dir| entries(dir).unwrap_or_default()));
    let last_start = files.iter().filter_map(|path| path.file_name()?.to_str()?.parse::<u64>().ok()).max();
    last_start.is_some_and(|start| start > ordered_end.saturating_add(config.segment_bytes))
}

/// Each step can be repeated, and is synced before the file `order` is removed.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn set_aside(config: &BrokerConfig, aside_name: &str, order: &Path) -> io::Result<()> {
    let root = &config.store_root;
    for dir in config.log_dirs().all() {
        move_segments(dir, &dir.join(aside_name))?;
    }
    // The table of a store's files says which of them describe this log, such as the queues and the checkpoint.
    for file in store_files::following(Follows::Records).chain(store_files::following(Follows::Log)) {
        clear(root, file)?;
    }
    sync(root)?;
    sync(&root.join("config"))?;
    fs::remove_file(order)?;
    sync(&root.join("config"))
}

#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn move_segments(dir: &Path, aside: &Path) -> io::Result<()> {
    fs::create_dir_all(aside)?;
    for name in entries(dir)?.iter().filter_map(|path| path.file_name()?.to_str()) {
        // A segment's name is its start offset.
        if name.parse::<u64>().is_ok() {
            fs::rename(dir.join(name), aside.join(name))?;
        }
    }
    sync(aside)?;
    sync(dir)
}

/// Deletes a file with its backup, which would stand in for it. A folder is only emptied, since it may be a mount point.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn clear(root: &Path, file: &StoreFile) -> io::Result<()> {
    let remove = |path: PathBuf| if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if file.format != Format::Folder {
        return file.with_companions(root).into_iter().try_for_each(|path| if_present(remove(path)));
    }
    let dir = file.path(root);
    entries(&dir)?.into_iter().try_for_each(remove)?;
    sync(&dir)
}

#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    if_present(fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()))
}

#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
fn sync(dir: &Path) -> io::Result<()> {
    if_present(File::open(dir).and_then(|dir| dir.sync_all()))
}

/// Treats a missing file or directory as an empty result.
fn if_present<T: Default>(outcome: io::Result<T>) -> io::Result<T> {
    outcome.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}
