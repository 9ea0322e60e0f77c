//! The commit log and everything derived from it. This crate spawns nothing and uses no channels or sockets. File
//! access goes through [`io::Io`].
//!
//! Queues and the key index are *derived* from the log, and [`recovery`] rebuilds them from the checkpoint on. The
//! *inventory*, saved after each checkpoint, lists every queue and index file, and so reveals lost ones.
//!
//! - A *plain* queue has an entry for each message. In a *batch* queue, an entry's record may hold many messages, so
//!   offsets advance faster than entries.
//! - An entry's *tag code* is the hash of the message's tag, so that a pull can filter without reading the log. For a
//!   delayed message it is the due time. With `enableConsumeQueueExt`, a plain entry instead points into *extension
//!   files*, which hold its tag code, store time and filter bitmap.
//! - A running queue checks the entries from its files against checksums, and repairs them from the log. An offset
//!   without a record gets a placeholder entry, a *hole*.
//! - Tests use `SimIo`, a disk in memory that injects faults. After a simulated power cut, a seed decides which
//!   unsynced changes survive.
//!
//! These rules hold:
//!
//! - Only zeros follow the last record, which is how a start finds the end. So a refused message never becomes a
//!   record, and a start first waits for a killed process's direct writes.
//! - A start scans the log before the checkpoint only if a file is missing or damaged. To tell expired queue files from
//!   lost ones, a queue keeps its last expired entry.
//! - The log is written directly, so no page of it is read through the page cache while it can still be appended to.
//! - The checkpoint is at most 5 segments behind, because the Apache broker searches back at most 10.
//! - An Apache broker that is started on an open store stops before it changes the log.
//!
//! The modules are layers, listed from the lowest. A layer imports only those before it.
#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod io;

pub mod state;

pub mod commit_log;

pub mod derived;

pub mod timer;

pub mod recovery;

use crate::derived::consume_queue::{ConsumeQueue, extension};
use io::Io;
use std::collections::HashMap;
use std::path::PathBuf;
use thiserror::Error;
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::queue_entry::{Bounds, Entry, QueueType};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

#[derive(Debug, Error)]
pub enum StoreError {
    #[error("record of {bytes} bytes, limit {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("no space for segment {0}")]
    NoSpace(PhyOffset),
    /// Disk usage is over the configured limit. Writes resume when it falls.
    #[error("the disk is nearly full (diskSpaceWarningLevelRatio, diskFullFreeBytes)")]
    DiskFull,
    /// A slave's log accepts only data replicated from its master.
    #[error("the broker is a slave: it only stores data replicated from its master")]
    Slave,
    /// In controller mode, the write could not reach enough replicas.
    #[error("too few replicas are in sync (minInSyncReplicas, inSyncReplicas), or the master's lease has ended")]
    TooFewReplicas,
    #[error("writes stopped after a failed {op} at {at}")]
    Poisoned { op: &'static str, at: PhyOffset },
    #[error("record at {at}: {what}")]
    Corrupt { at: PhyOffset, what: &'static str },
    /// The log no longer (or not yet) holds this offset.
    #[error("offset {0} is outside the log")]
    OutOfRange(PhyOffset),
    #[error("{op} at {at}: {source}")]
    Io {
        op: &'static str,
        at: PhyOffset,
        #[source]
        source: std::io::Error,
    },
    #[error("{op} {path}: {source}")]
    File {
        op: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A problem with a file that needs an operator's decision. `what` describes the problem and its remedy.
    #[error("{path}: {what}")]
    Refused { path: PathBuf, what: String },
}

impl StoreError {
    /// Whether the error is caused by a full disk or quota, and so clears once space is freed.
    pub fn is_no_space(&self) -> bool {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            StoreError::NoSpace(_) => true,
            StoreError::Io { source, .. } | StoreError::File { source, .. } => {
                matches!(source.kind(), StorageFull | QuotaExceeded)
            }
            _ => false,
        }
    }
}

fn file_failed(op: &'static str, path: &std::path::Path, source: std::io::Error) -> StoreError {
    StoreError::File { op, path: path.to_owned(), source }
}

/// Bulk writes other than appends (zeros ahead of the tail, key index, consume queues) are synced after this many
/// bytes. A disk with a write cache stalls commit log writes during a flush, for a time that grows with the amount
/// cached.
pub(crate) const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// The directory of the consume queue extensions, relative to the store root.
pub const EXTENSION_DIR: &str = store_files::QUEUE_EXTENSIONS.name();

/// How the store uses consume queue extensions (`consumequeue_ext`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extensions {
    /// The store has no extensions, so none are looked up.
    None,
    /// Existing extension units are read, but no new ones are written.
    Read,
    /// Extension units are read, and written for new entries (`enableConsumeQueueExt`).
    Write,
}

/// The store's paths, file sizes and limits, derived from the broker configuration.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// `storePathRootDir`.
    pub root: PathBuf,
    /// `storePathCommitLog` and `readOnlyCommitLogStorePaths`.
    pub log_dirs: LogDirs,
    /// `mappedFileSizeCommitLog`; a multiple of 4096.
    pub segment_bytes: u64,
    /// `mappedFileSizeConsumeQueue`, rounded up to a multiple of 20.
    pub queue_file_bytes: u64,
    /// `mapperFileSizeBatchConsumeQueue`, rounded up to a multiple of 46.
    pub batch_file_bytes: u64,
    /// `mappedFileSizeConsumeQueueExt`. Must be at least [`EXTENSION_FILE_BYTES_MIN`] if extensions are
    /// written.
    pub extension_file_bytes: u64,
    pub extensions: Extensions,
    /// The queue type of every existing topic. Recovery rebuilds queues with this type.
    pub topic_forms: HashMap<String, QueueType>,
    /// Whether records are also dispatched to light queues (`enableLmq` and `enableMultiDispatch`).
    pub light_queues: bool,
    /// `messageIndexEnable`.
    pub index_enabled: bool,
    /// `maxHashSlotNum` and `maxIndexNum`.
    pub index_slots: u32,
    pub index_items: u32,
    /// `messageDelayLevel` in ms, level 1 first.
    pub delay_levels_ms: Vec<u64>,
    /// Maximum size of a record that can be appended.
    pub record_bytes_max: usize,
    /// Maximum record bytes batched into one commit log write. A single append that is larger is written alone.
    pub batch_bytes_max: usize,
    /// How far ahead of the tail a fresh segment is written with zeros; 0 switches it off.
    pub warm_ahead_bytes: u64,
    /// Capacity of each shard's block cache for commit log reads.
    pub read_cache_bytes: usize,
}

impl StoreConfig {
    /// Returns the consume queue file size for queue type `form`.
    pub(crate) fn file_bytes_of(&self, form: QueueType) -> u64 {
        match form {
            QueueType::Plain => self.queue_file_bytes,
            QueueType::Batch => self.batch_file_bytes,
        }
    }
    /// Returns the directory of a consume queue's files.
    pub(crate) fn queue_dir(&self, form: QueueType, topic: &str, queue: u32) -> PathBuf {
        self.root.join(form.dir()).join(topic).join(queue.to_string())
    }
    /// Constructs the consume queue with bounds `at`, attaching its `consumequeue_ext` files if enabled. `pending`
    /// holds the last entries if recovery could not write them; see [`ConsumeQueue::with_pending`].
    pub fn queue<I: Io>(
        &self,
        io: I,
        form: QueueType,
        topic: &str,
        queue: u32,
        at: Bounds,
        pending: &[Entry],
    ) -> ConsumeQueue<I> {
        let dir = self.queue_dir(form, topic, queue);
        let made = ConsumeQueue::with_pending(form, io, dir, self.file_bytes_of(form), at, pending);
        if form == QueueType::Batch || self.extensions == Extensions::None {
            return made;
        }
        let dir = self.root.join(EXTENSION_DIR).join(topic).join(queue.to_string());
        let writes = self.extensions == Extensions::Write;
        made.extended(extension::ExtensionConfig { dir, file_bytes: self.extension_file_bytes, writes })
    }
}
