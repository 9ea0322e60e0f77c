//! Controller mode: resets a replica that is so far behind that its master has already deleted the next bytes it needs.
//! The replica moves its log aside, and replicates from scratch. So does any slave that has lost its only segment.
//!
//! The running broker writes a marker file and restarts. Startup then moves the log, and repeats the move after a
//! crash.
use crate::config::BrokerConfig;
use crate::replication::Replication;
use crate::shard::Shard;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tracing::warn;
use uringmq_store::StoreError;
use uringmq_store::io::Io as _;
use uringmq_store::store_files::{self, FRESH_START, Follows, Format, StoreFile};

/// The name prefix of the subdirectory that receives the old segments in each commit log directory. It sorts before
/// every segment, as Apache's broker requires.
const PREFIX: &str = "0-set-aside-";

/// Writes the marker file for a log that ends at `end`, and requests a restart. Runs on the replication shard.
pub(in crate::replication) async fn order(shard: &Shard, end: u64) -> Result<(), StoreError> {
    write_order(&shard.io, &shard.config(), end).await?;
    shard.get::<Replication>().stop.request_restart();
    Ok(())
}

pub(in crate::replication) async fn write_order(
    io: &crate::Io,
    config: &BrokerConfig,
    end: u64,
) -> Result<(), StoreError> {
    FRESH_START.save(io, &config.store_root, &end).await
}

/// Counts the logs that were moved aside and not yet deleted.
pub(super) async fn count(shard: &Shard) -> u64 {
    let names = shard.io.list(&shard.config().log_dirs().all()[0]).await.unwrap_or_default();
    names.iter().filter(|name| name.to_string_lossy().starts_with(PREFIX)).count() as u64
}

/// If the marker file exists, moves the log aside and deletes the files built from it. Runs before recovery. The
/// metadata stays until the master's replaces it, so access control has no gap.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub(crate) fn carry_out(config: &BrokerConfig) -> Result<(), StoreError> {
    let root = &config.store_root;
    let order = FRESH_START.path(root);
    let Ok(end) = FRESH_START.read_copy::<u64>(&order) else { return Ok(()) };
    let name = format!("{PREFIX}{end}");
    // A log that has grown beyond the segment allocated ahead shows that the marker is an old one, which was restored.
    let files = config.log_dirs().all().iter().flat_map(|dir| entries(dir).unwrap_or_default()).collect::<Vec<_>>();
    let last = files.iter().filter_map(|path| path.file_name()?.to_str()?.parse::<u64>().ok()).max();
    if last.is_some_and(|last| last > end.saturating_add(config.segment_bytes)) {
        return fs::remove_file(&order).map_err(|source| StoreError::File { op: "remove", path: order, source });
    }
    let done = (|| {
        for dir in config.log_dirs().all() {
            let aside = dir.join(&name);
            fs::create_dir_all(&aside)?;
            for segment in entries(dir)?.iter().filter_map(|path| path.file_name()?.to_str()) {
                if segment.parse::<u64>().is_ok() {
                    fs::rename(dir.join(segment), aside.join(segment))?;
                }
            }
            sync(&aside).and_then(|()| sync(dir))?;
        }
        for file in store_files::following(Follows::Records).chain(store_files::following(Follows::Log)) {
            clear(root, file)?;
        }
        sync(root).and_then(|()| sync(&root.join("config")))?;
        fs::remove_file(&order).and_then(|()| sync(&root.join("config")))
    })();
    done.map_err(|source| StoreError::File { op: "carry out", path: order, source })?;
    warn!(directory = name, "starting with an empty commit log; delete the old one once this replica is in sync");
    Ok(())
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

fn if_present<T: Default>(outcome: io::Result<T>) -> io::Result<T> {
    outcome.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}
