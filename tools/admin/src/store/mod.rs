//! `uringmq store check|dump|stat|rebuild|replay|export|restore PATH`: inspects the store of a stopped UringMQ or
//! Apache broker, rebuilds its derived files, or restores it from tiered storage.
//!
//! The commands use plain blocking reads and hold the store lock, so no broker can use the store meanwhile. Read-only
//! commands take a shared lock and never write to the store. `rebuild` and `replay` take an exclusive lock.
pub mod bar;
mod check;
mod compacted;
mod dledger;
mod dump;
mod files;
mod filter;
mod log;
mod rebuild;
mod replay;
mod report;
mod restore;
mod stat;

pub(crate) use restore::Restore;
pub use restore::RestoreJob;

use clap::{Args, Subcommand};
use files::SegmentFiles;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::record::Record;
use uringmq_proto::store_files;
use uringmq_runtime::Executor;
use uringmq_store::commit_log::late_writes;
use uringmq_store::commit_log::{known_dirs, ring};
use uringmq_store::state::lock;
use uringmq_store::{StoreConfig, StoreError};

/// Inspect the store of a stopped broker, or rebuild its consume queues and key index
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct StoreArgs {
    #[command(subcommand)]
    what: StoreCommand,
}

const EXAMPLES: &str = "\
Examples:
  uringmq store check /data/store                            verify records, queues and index; exit status 1 if damaged
  uringmq store stat /data/store                             count messages and bytes by topic
  uringmq store dump /data/store --topic T --key order-17 --body utf8
  uringmq store export /data/store --topic T --output t.jsonl
  uringmq store rebuild /data/store -c broker.conf           rebuild consume queues and key index from the log
  uringmq store replay /data/store                           complete the log before the Apache broker takes it over
  uringmq store restore /data/store -c broker.conf           get a lost broker back from its tieredStoreUrl
PATH is the broker's storePathRootDir. For a node it is the --dir, and -c takes its node.conf.
The broker must be stopped. Apache RocketMQ stores are also supported.";

#[derive(Subcommand, Debug)]
enum StoreCommand {
    /// Verify every record, queue entry, index entry and the checkpoint. Exit status: 0 sound, 1 damaged, 2 unreadable
    Check(check::CheckArgs),
    /// Print records as JSON lines, in log order
    Dump(dump::DumpArgs),
    /// Show message and byte counts by topic and queue, segment and index file counts, and the oldest and newest store
    /// times
    Stat(stat::StatArgs),
    /// Rebuild consume queues, key index and checkpoint from the commit log; the old files are kept until the new ones
    /// are complete
    Rebuild(rebuild::RebuildArgs),
    /// Write a killed broker's journals to their tables, and its ring (asyncFlushAck=MEMORY) to the commit log. Exit
    /// status: 0 complete, 1 messages may be lost, 2 failed
    Replay(replay::ReplayArgs),
    /// Export all messages of one topic to a file as JSON lines; also supports stores in DLedger mode
    /// (enableDLegerCommitLog)
    Export(dump::ExportArgs),
    /// Build a new store from tiered storage, after all replicas of a broker group are lost
    Restore(restore::RestoreArgs),
}

/// Where the store is.
#[derive(Args, Debug, Clone)]
struct StoreLocation {
    /// The store directory (the broker's storePathRootDir)
    #[arg(value_name = "PATH")]
    root: PathBuf,
    /// The broker's properties file, for settings that differ from Apache's defaults (storePathCommitLog,
    /// maxHashSlotNum, ...)
    #[arg(short, long = "configFile", value_name = "FILE")]
    config_file: Option<PathBuf>,
}

#[derive(Debug, Error)]
pub(crate) enum ToolError {
    #[error("{op} {}: {source}", path.display())]
    Io {
        op: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Unusable(String),
    #[error("output: {0}")]
    Output(#[source] io::Error),
}

impl ToolError {
    pub(crate) fn io(op: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ToolError {
        let path = path.to_owned();
        move |source| ToolError::Io { op, path, source }
    }
}

/// A function that reads the store configuration from a broker's properties file, or returns the broker's defaults if
/// given `None`.
pub type ReadConfig = fn(Option<&Path>) -> Result<StoreConfig, String>;

/// Says whether a limit or a purge has dropped a record.
pub type IsDropped = Box<dyn Fn(&Record<'_>) -> bool>;
/// A function that reads what the store at this path has dropped.
pub(crate) type ReadDrops = fn(&Path) -> Result<IsDropped, String>;

/// The exit status for an undamaged store.
const SOUND: i32 = 0;
const DAMAGED: i32 = 1;
const FAILED: i32 = 2;

/// Runs the subcommand and returns the exit status.
pub fn main(args: StoreArgs, read_config: ReadConfig, read_drops: ReadDrops, restore: Restore) -> i32 {
    let outcome = match args.what {
        StoreCommand::Check(args) => check::main(args, read_config),
        StoreCommand::Dump(args) => dump::main(args, read_config, read_drops),
        StoreCommand::Stat(args) => stat::main(args, read_config),
        StoreCommand::Rebuild(args) => rebuild::main(args, read_config),
        StoreCommand::Replay(args) => replay::main(args, read_config),
        StoreCommand::Export(args) => dump::export(args, read_config, read_drops),
        StoreCommand::Restore(args) => restore::main(&args, restore),
    };
    match outcome {
        Ok(status) => status,
        // A reader such as `head` closed the pipe, which is not an error.
        Err(ToolError::Output(e)) if e.kind() == io::ErrorKind::BrokenPipe => SOUND,
        Err(e) => {
            eprintln!("uringmq store: {e}");
            FAILED
        }
    }
}

fn on_executor<T: Send + 'static, F: Future<Output = Result<T, ToolError>> + 'static>(
    job: impl FnOnce() -> F + Send + 'static,
) -> Result<T, ToolError> {
    let done = Executor::for_tool("store").and_then(|executor| executor.run(job));
    done.map_err(|error| ToolError::Unusable(error.to_string()))?
}

/// A store whose lock is held for as long as this value lives.
struct LockedStore {
    root: PathBuf,
    config: Option<StoreConfig>,
    _lock: Option<lock::StoreLock>,
}

impl LockedStore {
    fn log_dirs(&self) -> LogDirs {
        match &self.config {
            Some(config) => config.log_dirs.clone(),
            None => LogDirs::single(store_files::COMMIT_LOG.path(&self.root)),
        }
    }

    fn log(&self) -> Result<SegmentFiles, ToolError> {
        SegmentFiles::list_all(self.log_dirs().all())
    }
}

impl StoreLocation {
    fn config(&self, read_config: ReadConfig) -> Result<Option<StoreConfig>, ToolError> {
        let Some(file) = &self.config_file else { return Ok(None) };
        let mut config = read_config(Some(file)).map_err(ToolError::Unusable)?;
        config.log_dirs = config.log_dirs.moved(&config.root, &self.root);
        config.root = self.root.clone();
        Ok(Some(config))
    }

    /// Fails if the commit log directories are missing, so that a mistyped path is not reported as an undamaged store.
    fn require_log(&self, store: &LockedStore) -> Result<(), ToolError> {
        let root = self.root.display();
        let dirs = store.log_dirs();
        // Do not fall back on the directories recorded in the store: in a copied store they point to the original's
        // log.
        if store.config.is_none() && self.root.join(known_dirs::RECORD).exists() {
            let what = "the commit log is in several directories; pass the broker's properties file with -c";
            return Err(ToolError::Unusable(format!("{root}: {what}")));
        }
        for warning in known_dirs::verify_blocking(&self.root, &dirs)? {
            eprintln!("uringmq store: {warning}");
        }
        if dirs.all().iter().any(|dir| dir.is_dir()) {
            Ok(())
        } else {
            Err(ToolError::Unusable(format!("{root}: no store found: directory {dirs} is missing")))
        }
    }

    fn lock_to_read(&self, read_config: ReadConfig) -> Result<LockedStore, ToolError> {
        let store = self.lock_any_to_read(read_config)?;
        self.require_log(&store)?;
        Ok(store)
    }

    /// Takes the shared lock without requiring a commit log directory, which a DLedger store may lack.
    fn lock_any_to_read(&self, read_config: ReadConfig) -> Result<LockedStore, ToolError> {
        let config = self.config(read_config)?;
        let store = LockedStore { root: self.root.clone(), config, _lock: lock::lock_to_read(&self.root)? };
        if ring::marker_path(&self.root).exists() {
            eprintln!(
                "uringmq store: the newest messages may be in the broker's ring only; `uringmq store replay` writes them"
            );
        }
        Ok(store)
    }

    fn lock_to_write(&self, read_config: ReadConfig) -> Result<LockedStore, ToolError> {
        let mut store = LockedStore { root: self.root.clone(), config: self.config(read_config)?, _lock: None };
        self.require_log(&store)?;
        let mut lock = lock::lock(&self.root)?;
        lock.include(store.log_dirs().all())?;
        store._lock = Some(lock);
        store.log_dirs().all().iter().try_for_each(|dir| late_writes::wait(dir))?;
        Ok(store)
    }
}
