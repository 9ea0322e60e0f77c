//! Implements `uringmq store restore`, which builds a store from the tier. The new store gets the metadata tables, the
//! files of compaction topics, and a new commit log with the pending messages (timer, delayed, half and POP records).
//! All other messages stay in the tier, and are read from there. The result is an ordinary store, so the code that
//! delivers pending messages never has to read the tier.
#![expect(clippy::disallowed_methods, reason = "runs in the offline tool, not on a shard")]
mod new_log;
mod tables;
mod waiting;

use crate::base::machine;
use crate::config::BrokerConfig;
use crate::shard::appends::checksums;
use new_log::NewLog;
use std::fs::{self, File};
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tables::Tables;
use uringmq_store::commit_log::dirs::LogDirs;
use uringmq_store::derived::compaction;
use uringmq_store::{StoreError, lock};
use uringmq_tier::{Settings, Tier, TierError};
use waiting::Waiting;

/// This file exists in the store's root until the restore is complete, and keeps a broker from starting.
pub(super) const MARKER: &str = "restoring";
/// The restored commit log begins at least this many bytes after the last uploaded offset. Offset message ids contain a
/// commit log offset, so the gap keeps the id of a message that was never uploaded from matching a new message.
const LOG_JUMP: u64 = 1 << 40;
const CONNECT_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    #[error("tieredStoreUrl is not set in the configuration file")]
    NoTier,
    #[error("{0} has no data of broker {1} in cluster {2}; check tieredStoreUrl, brokerName and brokerClusterName")]
    NoData(String, String, String),
    #[error("{0} is not empty; a restore never overwrites a store, so move its contents away or delete them")]
    NotEmpty(PathBuf),
    #[error(
        "something listens at {0}, the address of the last master; a restore would stop that master's uploads, so stop \
         it first, or pass --force"
    )]
    MasterRuns(String),
    #[error("the snapshot's file {name} is invalid: {why}")]
    InvalidTable { name: String, why: String },
    #[error("a record of {0} bytes does not fit into a segment; raise mappedFileSizeCommitLog")]
    TooLarge(usize),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn at(path: &Path) -> impl Fn(io::Error) -> RestoreError {
    move |source| RestoreError::File { path: path.to_owned(), source }
}

/// A summary of the data that a restore recovered.
#[derive(Debug, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Restored {
    /// The store time of the last message in the tier. Messages stored after it are lost.
    pub messages_to_ms: Option<i64>,
    /// When the topics, groups and offsets were saved; `None` if the tier had no snapshot yet.
    pub tables_of_ms: Option<i64>,
    pub topics: usize,
    pub groups: usize,
    /// The messages that consumers can read from the tier.
    pub tiered_messages: u64,
    pub timers: u64,
    pub delayed: u64,
    pub log_start: u64,
}

/// Restores the store of the broker in `config` into the empty directory `root`. Calls `progress` with the bytes
/// downloaded so far and the total to download. Blocks.
///
/// # Errors
/// Fails without changing the tier if `root` is in use or, unless `is_forced`, if the last master's address still
/// accepts connections. After any other failure the restore can be repeated.
pub fn restore(
    mut config: BrokerConfig,
    root: &Path,
    is_forced: bool,
    progress: &dyn Fn(u64, u64),
) -> Result<Restored, RestoreError> {
    let dirs = config.log_dirs().moved(&config.store_root, root);
    root.clone_into(&mut config.store_root);
    let memory_bytes = config.memory_plan(machine::available_memory_bytes(), 1).tier;
    let settings = config.tier_settings(memory_bytes).ok_or(RestoreError::NoTier)?;
    let was_empty = !root.join(MARKER).exists();
    let _lock = prepare(root, &dirs)?;
    let tier = match open_restorable(settings, is_forced) {
        Err(refusal) if was_empty => return undo_prepare(root).and(Err(refusal)),
        opened => opened?,
    };
    let backup = tier.claim_for_restore()?;
    let (snapshot, tables_of_ms) = backup.snapshot()?.unzip();
    let snapshot = snapshot.unwrap_or_default();
    config.restore_group_settings(&snapshot.files).map_err(at(root))?;
    let mut tables = Tables::of(snapshot)?;
    let (done, total) = (std::cell::Cell::new(0), backup.bytes());
    let advance = |bytes| progress(done.replace(done.get() + bytes) + bytes, total);
    backup.write_compacted(&advance)?;
    let mut waiting = Waiting::new(&tables, &root.join(MARKER))?;
    backup.each_record(|record| waiting.offer(record), &advance)?;
    let log_start = (tier.committed_end() + LOG_JUMP).next_multiple_of(config.segment_bytes);
    let mut log = NewLog::create(&dirs.writable()[0], config.segment_bytes, log_start, checksums(&config))?;
    let (timers, delayed) = waiting.copy_to(&mut log)?;
    let tiered_messages = tables.continue_after(&tier, &log.finish()?, config.tier_hours);
    let (topics, groups) = tables.write(root)?;
    for dir in [root, &dirs.writable()[0]] {
        File::open(dir)
            .and_then(|dir| Ok(nix::unistd::syncfs(std::os::fd::AsRawFd::as_raw_fd(&dir))?))
            .map_err(at(dir))?;
    }
    let messages_to_ms = backup.last_store_ms();
    backup.finish(log_start)?;
    fs::remove_file(root.join(MARKER)).and_then(|()| File::open(root)?.sync_all()).map_err(at(root))?;
    Ok(Restored { messages_to_ms, tables_of_ms, topics, groups, tiered_messages, timers, delayed, log_start })
}

/// Reads the manifest, and checks that the tier has something to restore and that its last master is gone.
fn open_restorable(settings: Settings, is_forced: bool) -> Result<Tier, RestoreError> {
    let tier = Tier::open(&settings, || ())?;
    tier.read_manifest()?;
    if tier.is_unused() {
        return Err(RestoreError::NoData(settings.location.to_string(), settings.broker, settings.cluster));
    }
    match tier.last_master().filter(|address| !is_forced && is_listening(address)) {
        Some(address) => Err(RestoreError::MasterRuns(address.to_string())),
        None => Ok(tier),
    }
}

/// Empties the store again after a refusal. A [`MARKER`] left behind would stop a broker from starting there, and would
/// make the next restore delete files without checking that the store is empty.
fn undo_prepare(root: &Path) -> Result<(), RestoreError> {
    let config = root.join("config");
    if config.exists() {
        fs::remove_dir_all(&config).map_err(at(&config))?;
    }
    [root.join("lock"), root.join(MARKER)].iter().try_for_each(|file| fs::remove_file(file).map_err(at(file)))
}

fn is_listening(address: &str) -> bool {
    address
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .any(|address| TcpStream::connect_timeout(&address, CONNECT_TIME).is_ok())
}

/// Creates the [`MARKER`] file in an empty store, and locks the store. If the marker already exists, removes the files
/// that the interrupted restore wrote.
fn prepare(root: &Path, dirs: &LogDirs) -> Result<lock::StoreLock, RestoreError> {
    let (marker, log_dir) = (root.join(MARKER), &dirs.writable()[0]);
    let was_begun = marker.exists();
    for dir in dirs.all().iter().map(PathBuf::as_path).chain([root]).filter(|_| !was_begun) {
        // `lost+found` (on a mount point) and the commit log directories themselves do not count as content.
        let is_content =
            |entry: &fs::DirEntry| entry.file_name() != "lost+found" && !dirs.all().contains(&entry.path());
        if fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| is_content(&entry)) {
            return Err(RestoreError::NotEmpty(dir.to_owned()));
        }
    }
    [root, log_dir].into_iter().try_for_each(|dir| fs::create_dir_all(dir).map_err(at(dir)))?;
    File::options()
        .append(true)
        .create(true)
        .open(&marker)
        .and_then(|_| File::open(root)?.sync_all())
        .map_err(at(&marker))?;
    let lock = lock::lock(root)?;
    for dir in [root.join("config"), root.join(compaction::DIR)].iter().filter(|dir| dir.exists()) {
        fs::remove_dir_all(dir).map_err(at(dir))?;
    }
    for entry in fs::read_dir(log_dir).map_err(at(log_dir))?.flatten() {
        if entry.file_name().to_str().and_then(|name| name.parse::<u64>().ok()).is_some_and(|start| start >= LOG_JUMP) {
            fs::remove_file(entry.path()).map_err(at(&entry.path()))?;
        }
    }
    Ok(lock)
}
