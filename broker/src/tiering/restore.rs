//! Implements `uringmq store restore`, which builds a store from the tier. The new store gets the metadata tables, the
//! queues' kept files, and a new commit log with the pending messages (timer, delayed, half and POP records).
//! All other messages stay in the tier, and are read from there. The result is an ordinary store, so the code that
//! delivers pending messages never has to read the tier.
//!
//! The tier has the old commit log in *rounds*, and a *snapshot* of the tables and the deliveries' progress.
//! [`restore`] has the steps. Only the last one changes the tier, by making the new store its owner. A read-only
//! restore leaves that out.
#![expect(clippy::disallowed_methods, reason = "runs in the offline tool, not on a shard")]
mod kept;
mod light;
mod new_log;
mod reader;
mod settings;
mod tables;
mod waiting;

use super::read_only;
use crate::control::{identity, table_file};
use new_log::NewLog;
use std::fs::{self, File};
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tables::Tables;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::appends::checksums;
use uringmq_broker_shard::base::store_settings::StoreSettings;
use uringmq_broker_shard::base::{machine, sealed_file};
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::body::identity::RandomId;
use uringmq_proto::store_files;
use uringmq_store::StoreError;
use uringmq_store::derived::compaction;
use uringmq_store::state::lock;
use uringmq_tier::{Backup, Loss, Tier, TierError};
use waiting::Waiting;

/// This file exists in the store's root until the restore is complete, and keeps a broker from starting.
pub(super) const MARKER: &str = store_files::RESTORING.name();
/// The restored commit log begins at least this many bytes after the last uploaded offset. Offset message ids contain a
/// commit log offset, so the gap keeps the id of a message that was never uploaded from matching a new message.
const LOG_JUMP: u64 = 1 << 40;
const CONNECT_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("tieredStoreUrl is not set in the configuration file")]
    NoTier,
    #[error("{0} has no data of broker {1} in cluster {2}; check tieredStoreUrl, brokerName and brokerClusterName")]
    NoData(String, String, String),
    #[error(
        "{0} is not empty; a restore never overwrites a store, so choose another directory or, if no broker uses this \
         one, move its contents away"
    )]
    NotEmpty(PathBuf),
    #[error(
        "the tier's master at {0} seems to be running, and a restore would end its backup. For a drill, pass --read-only. \
         To replace that master, stop it first; --force skips this check"
    )]
    MasterRuns(String),
    #[error(
        "a restore of that time drops {0} from the tier, and all later changes of topics, groups and offsets. Pass \
         --read-only to look at that state, or --yes to go back to it"
    )]
    WouldDrop(String),
    #[error(
        "the bucket lacks a part of what was committed: {0}. Put the objects back, or pass --read-only to look at what \
         is left, or --yes to restore it"
    )]
    Partial(String),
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
    /// What the tier had that is newer than the restored state.
    pub left_out: Loss,
    /// Describes the objects that are missing from the bucket.
    pub shortfalls: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    /// Restores even if the last master runs.
    pub is_forced: bool,
    /// Leaves the tier to its owner. Neither the restore nor the new store's broker writes to it.
    pub is_read_only: bool,
    /// Restores the state of this time instead of the newest.
    pub at_ms: Option<i64>,
    /// Allows a restore of less than the newest state, because of `at_ms` or of missing objects.
    pub may_drop: bool,
}

/// Restores the store of the broker in `config` into the empty directory `root`. Calls `progress` with the bytes
/// downloaded so far and the total to download. Blocks.
///
/// # Errors
/// Fails if `root` is in use or, unless `is_forced`, if the last master runs. Only the last step changes the tier, and
/// a restore that has failed can be repeated.
pub fn restore(
    mut config: BrokerConfig,
    root: &Path,
    options: RestoreOptions,
    progress: &dyn Fn(u64, u64),
) -> Result<Restored, RestoreError> {
    if options.is_read_only {
        read_only::use_own_log(&mut config);
    }
    let dirs = config.log_dirs().moved(&config.store_root, root);
    root.clone_into(&mut config.store_root);
    let memory_bytes = config.memory_plan(machine::available_memory_bytes(), 1).tier;
    let settings = config.tier_settings(memory_bytes).ok_or(RestoreError::NoTier)?;

    // Check that the restore may begin. A refusal leaves an empty directory empty.
    let was_empty = !root.join(MARKER).exists();
    let _lock = prepare(root, &dirs)?;
    let refuse = |refusal: RestoreError| {
        if was_empty && let Err(error) = undo_prepare(root) {
            return error;
        }
        refusal
    };
    let tier = Tier::open(&settings, || ()).map_err(|error| refuse(error.into()))?;
    let mut backup = tier.backup(options.at_ms).map_err(|error| refuse(error.into()))?;
    if tier.is_unused() {
        return Err(refuse(RestoreError::NoData(settings.location.to_string(), settings.broker, settings.cluster)));
    }
    if !options.is_read_only {
        check_may_replace(&backup, &config, options).map_err(refuse)?;
    }

    // Take the settings and tables from the snapshot.
    let (snapshot, tables_of_ms) = backup.snapshot()?.unzip();
    let snapshot = snapshot.unwrap_or_default();
    config.restore_group_settings(&snapshot.files).map_err(at(root))?;
    let mut tables = Tables::of(snapshot)?;
    settings::complete(&mut config, &tier, &tables).map_err(at(root))?;

    // Download the kept files, and the rounds in which messages may still wait.
    if let Some(unsettled) = &tables.positions.unsettled {
        backup.retain_rounds(|round| unsettled.touches(round));
    }
    let done = std::cell::Cell::new(0);
    let total = backup.bytes();
    let advance = |bytes: u64| {
        done.set(done.get() + bytes);
        progress(done.get(), total);
    };
    backup.write_compacted(&advance)?;
    // The marker serves as the temporary file, so the two are removed together.
    let mut waiting = Waiting::new(&tables, &root.join(MARKER))?;
    backup.each_record(|record| waiting.offer(record), &advance)?;

    // Write the new store. The records of light queues come first, because the tier has them and must not get them
    // again.
    let log_start = (backup.log_end() + LOG_JUMP).next_multiple_of(config.segment_bytes);
    let mut log = NewLog::create(&dirs.writable()[0], config.segment_bytes, log_start, checksums(&config))?;
    light::copy(&tier, &tables, &config, &mut log)?;
    let uploads_from = log.end();
    let (timers, delayed) = waiting.copy_to(&mut log)?;
    let logged_queues = log.finish()?;
    let tiered_messages = tables.continue_after(&tier, &logged_queues, config.tier_hours);
    kept::complete(&tier, &tables, backup.kept_ends(), &logged_queues, root)?;
    let (topics, groups) = tables.write(root)?;
    let group = write_group_id(root, &backup, options)?;
    if options.is_read_only {
        read_only::mark(root).map_err(at(root))?;
    }
    for dir in [root, &dirs.writable()[0]] {
        File::open(dir).and_then(|dir| Ok(nix::unistd::syncfs(&dir)?)).map_err(at(dir))?;
    }

    // Only now that the store is synced may it take over the tier, and lose its marker.
    let messages_to_ms = backup.last_store_ms();
    let left_out = backup.loss();
    let shortfalls = backup.shortfalls().to_vec();
    if options.is_read_only {
        backup.finish_read_only(uploads_from)?;
    } else {
        backup.hand_over(uploads_from, Some(group), options.is_forced)?;
    }
    fs::remove_file(root.join(MARKER)).and_then(|()| File::open(root)?.sync_all()).map_err(at(root))?;
    Ok(Restored {
        messages_to_ms,
        tables_of_ms,
        topics,
        groups,
        tiered_messages,
        timers,
        delayed,
        log_start,
        left_out,
        shortfalls,
    })
}

/// The store time of the last record that a restore would bring back. Writes nothing. Blocks.
///
/// # Errors
/// Fails if no tier is set, or it cannot be read.
pub fn last_backed_up_ms(config: &BrokerConfig) -> Result<Option<i64>, RestoreError> {
    let memory_bytes = config.memory_plan(machine::available_memory_bytes(), 1).tier;
    let mut settings = config.tier_settings(memory_bytes).ok_or(RestoreError::NoTier)?;
    // As in a restore, the store's own copy of the manifest must not count.
    settings.store_root.push(MARKER);
    let tier = Tier::open(&settings, || ())?;
    Ok(tier.backup(None)?.last_store_ms())
}

/// Checks that the last master is gone, and that the operator has agreed to what is dropped.
fn check_may_replace(backup: &Backup<'_>, config: &BrokerConfig, options: RestoreOptions) -> Result<(), RestoreError> {
    if options.at_ms.is_some() && !options.may_drop {
        return Err(RestoreError::WouldDrop(backup.loss().to_string()));
    }
    if backup.is_partial() && !options.may_drop {
        return Err(RestoreError::Partial(backup.shortfalls().join("; ")));
    }
    if !options.is_forced
        && let Some(address) = backup.last_master()
        && (is_listening(address) || backup.is_master_running(Duration::from_millis(config.tier_period_ms))?)
    {
        return Err(RestoreError::MasterRuns(address.to_owned()));
    }
    Ok(())
}

/// A read-only store gets a new id, so that no replica of production takes it for a member.
fn write_group_id(root: &Path, backup: &Backup<'_>, options: RestoreOptions) -> Result<RandomId, RestoreError> {
    let path = table_file::path(root, identity::FILE);
    let known = backup.group_id().or_else(|| sealed_file::read(&path));
    let id = match known {
        Some(id) if !options.is_read_only => id,
        _ => RandomId::generate(),
    };
    sealed_file::write(&path, &id).map_err(at(&path))?;
    Ok(id)
}

/// Empties the store again after a refusal. A [`MARKER`] left behind would stop a broker from starting there, and would
/// make the next restore delete files without checking that the store is empty.
fn undo_prepare(root: &Path) -> Result<(), RestoreError> {
    let config = root.join("config");
    if config.exists() {
        fs::remove_dir_all(&config).map_err(at(&config))?;
    }
    [store_files::LOCK.path(root), root.join(MARKER)]
        .iter()
        .try_for_each(|file| fs::remove_file(file).map_err(at(file)))
}

fn is_listening(address: &str) -> bool {
    address
        .to_socket_addrs()
        .into_iter()
        .flatten()
        .any(|address| TcpStream::connect_timeout(&address, CONNECT_TIME).is_ok())
}

fn check_empty(root: &Path, dirs: &LogDirs) -> Result<(), RestoreError> {
    // `lost+found` (on a mount point) and the commit log directories themselves do not count as content.
    let is_content = |entry: &fs::DirEntry| entry.file_name() != "lost+found" && !dirs.all().contains(&entry.path());
    for dir in dirs.all().iter().map(PathBuf::as_path).chain([root]) {
        if fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| is_content(&entry)) {
            return Err(RestoreError::NotEmpty(dir.to_owned()));
        }
    }
    Ok(())
}

/// Creates the [`MARKER`] file in an empty store, and locks the store. If the marker already exists, removes the files
/// that the interrupted restore wrote.
fn prepare(root: &Path, dirs: &LogDirs) -> Result<lock::StoreLock, RestoreError> {
    let marker = root.join(MARKER);
    let log_dir = &dirs.writable()[0];
    if !marker.exists() {
        check_empty(root, dirs)?;
    }
    [root, log_dir].into_iter().try_for_each(|dir| fs::create_dir_all(dir).map_err(at(dir)))?;
    File::options()
        .append(true)
        .create(true)
        .open(&marker)
        .and_then(|_| File::open(root)?.sync_all())
        .map_err(at(&marker))?;
    let mut lock = lock::lock(root)?;
    lock.include(dirs.all())?;
    read_only::unmark(root).map_err(at(root))?;
    for dir in [root.join("config"), root.join(compaction::DIR)].iter().filter(|dir| dir.exists()) {
        fs::remove_dir_all(dir).map_err(at(dir))?;
    }
    // Every segment that a restore writes starts at `LOG_JUMP` or later.
    for entry in fs::read_dir(log_dir).map_err(at(log_dir))?.flatten() {
        if entry.file_name().to_str().and_then(|name| name.parse::<u64>().ok()).is_some_and(|start| start >= LOG_JUMP) {
            fs::remove_file(entry.path()).map_err(at(&entry.path()))?;
        }
    }
    Ok(lock)
}
