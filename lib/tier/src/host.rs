//! The settings and callbacks that the broker supplies to tiered storage.
use crate::error::Result;
use crate::format::row::QueueId;
use crate::location::Access;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, UNIX_EPOCH};
use uringmq_config::tier_url::Location;
use uringmq_proto::body::identity::RandomId;

/// The kind of fault that [`Host::report`] gets while objects cannot be deleted.
pub const DELETIONS_FAULT: &str = "tierDeletions";
/// The kind of fault while packs with expired or deleted messages cannot be rewritten.
pub const ERASURE_FAULT: &str = "tierErasure";

/// The settings that cannot change while the broker runs.
#[derive(Clone)]
pub struct Settings {
    pub location: Location,
    pub access: Access,
    pub cluster: String,
    pub broker: String,
    pub store_root: PathBuf,
    pub log_dirs: Vec<PathBuf>,
    pub segment_bytes: u64,
    /// Whether the log's file system supports direct I/O.
    pub reads_direct: bool,
    pub indexes_keys: bool,
    /// The memory for uploads and the cache together.
    pub memory_bytes: usize,
    /// The timeout of a small request to the bucket. Larger transfers get a multiple of it.
    pub request_timeout: Duration,
}

/// The broker's current state, and the settings that can change.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub now_ms: i64,
    /// `log_min..log_end` is the offset range of the commit log that can be read from its files.
    pub log_min: u64,
    pub log_end: u64,
    /// Records before this offset are synced, and every replica in sync has them.
    pub safe_end: u64,
    /// A number that changes whenever the topics change. A change makes the next snapshot due sooner.
    pub topics_version: i64,
    /// The maximum time between two upload rounds (`tieredStoreGroupCommitTimeout`).
    pub period: Duration,
    pub default_hours: u32,
    pub allows_gaps: bool,
}

/// A topic's name, and the parts of the commit log in which it existed.
pub(crate) type Generation = (Arc<str>, Vec<std::ops::Range<u64>>);

/// The broker's two clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    pub wall_ms: i64,
    /// Does not step while the broker runs as a master.
    pub steady_ms: i64,
}

/// What the tier does with a topic's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// The records are readable from the tier for this many hours. With 0, they are not uploaded.
    Hours(u32),
    /// The broker lacks the topic's configuration, so the last known retention applies.
    Unknown,
    /// The records are uploaded only for a restore, and are kept for as long as the commit log has them.
    ForRestore,
}

/// The broker's state apart from its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The commit log's first offset, read before `files` were collected.
    pub log_min: u64,
    /// The commit log's end offset, read after `files` were collected. The snapshot is committed only once the tier has
    /// the log up to here. Otherwise a restore would count a message as delivered although its delivered copy was never
    /// uploaded.
    pub log_end: u64,
    /// The broker's files, as name and contents. The tier does not interpret them.
    pub files: Vec<(String, Vec<u8>)>,
    /// Deleted topics, each with the commit log offset of its deletion.
    pub deletions: Vec<(Arc<str>, u64)>,
}

/// A topic's name, and the commit log offset before which its records belong to a deleted topic.
type Deletion = (Arc<str>, u64);

/// Gives a queue offset for any queue. The second argument is the commit log offset of one of the queue's records,
/// which tells it from a deleted queue of the same name.
pub type OffsetOf = Arc<dyn Fn(&QueueId, u64) -> u64 + Send + Sync>;

/// The callbacks through which the tier queries its broker. They fail with `TierError::Stopping` once the broker is
/// shutting down.
pub trait Host: Send + Sync + 'static {
    fn progress(&self) -> BoxFuture<'_, Result<Progress>>;

    /// The retention of each of `topics`.
    fn retentions(&self, topics: Vec<Arc<str>>) -> BoxFuture<'_, Result<Vec<Retention>>>;

    /// The first offset of each queue that must not expire, or `u64::MAX`. This surveys all consumer offsets.
    fn first_owed(&self) -> BoxFuture<'_, Result<OffsetOf>>;

    /// The offset below which a limit or `purgeTopic` has dropped each queue's messages, or 0.
    fn floors(&self) -> BoxFuture<'_, Result<OffsetOf>>;

    /// The first offset on the broker's disk of each of `queues` that can have kept files.
    fn local_starts(&self, queues: Vec<QueueId>) -> BoxFuture<'_, Result<Vec<(QueueId, u64)>>>;

    /// A store time below which every record is older than `age_ms`. After a clock step, it differs from the default.
    fn cutoff_ms(&self, now_ms: i64, age_ms: i64) -> i64 {
        now_ms - age_ms
    }

    fn clocks(&self) -> Clocks {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let wall_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        Clocks { wall_ms, steady_ms: START.elapsed().as_millis() as i64 }
    }

    /// How long a removal can be undone (`tieredStoreGraceHours`).
    fn grace_hours(&self) -> BoxFuture<'_, Result<u32>> {
        Box::pin(async { Ok(24) })
    }

    /// The deleted topics, each with the commit log offset of its deletion.
    fn deletions(&self) -> BoxFuture<'_, Result<Vec<Deletion>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The deleted topics whose records belong in other packs than those of the present topic of their name, each with
    /// its own retention. That is so if just one of the two is a compaction topic, which has [`Retention::ForRestore`].
    fn unlike_predecessors(&self) -> BoxFuture<'_, Result<Vec<(Generation, Retention)>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Those of [`Host::deletions`] that deleted a topic which had opted out: its retention was 0.
    fn deleted_opt_outs(&self) -> BoxFuture<'_, Result<Vec<Deletion>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The topics with a deletion that can no longer be undone, each with the commit log offset before which its
    /// records must not be uploaded again.
    fn erasures(&self) -> BoxFuture<'_, Result<Vec<Deletion>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The deleted compaction topics whose messages an undelete needs, or may need.
    fn deleted_compacted(&self) -> BoxFuture<'_, Result<Vec<Generation>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The commit log offset from which the records with this queue's name belong to it, or `None` if it has none.
    fn queue_start(&self, _queue: QueueId) -> BoxFuture<'_, Result<Option<u64>>> {
        Box::pin(async { Ok(None) })
    }

    /// Shows the operator a fault that does not stop uploads. `None` ends the fault of this kind.
    fn report(&self, _kind: &'static str, _fault: Option<String>) {}

    /// The id of the broker's group. A master without one claims the tier without checking its owner, and sends no
    /// heartbeat.
    fn group_id(&self) -> Option<RandomId> {
        None
    }

    /// Whether the replica at `address`, by default this slave's master, says that it is this tier's writer.
    fn is_uploading(&self, _address: Option<Arc<str>>) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot>>;

    /// An intact copy of the damaged record at this commit log offset, if a replica has one.
    fn repair(&self, phy: u64) -> BoxFuture<'_, Result<Option<Vec<u8>>>>;
}

/// This broker's role in its group.
#[derive(Clone, Debug)]
pub enum Role {
    /// `epoch` is 0 outside controller mode.
    Master {
        epoch: u32,
        address: String,
    },
    Slave,
}
