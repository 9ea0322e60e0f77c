//! The errors of tiered storage. None of them means that a message has expired or never existed: reads report that as
//! `None`.
use std::path::Path;
use std::sync::Arc;

pub(crate) type Result<T> = std::result::Result<T, TierError>;

#[derive(Clone, Debug, thiserror::Error)]
pub enum TierError {
    /// A request failed or timed out, and may succeed later.
    #[error("the tier is unavailable: {0}")]
    Unavailable(Arc<str>),
    #[error("the tier's cache is taken by other readers; try again, or raise memoryLimitBytes")]
    Crowded,
    /// A setting is wrong. The text names its key.
    #[error("{0}")]
    Misconfigured(Arc<str>),
    #[error("the object {0} is missing from the tier")]
    Missing(Arc<str>),
    #[error("the object {name} of the tier is damaged: {what}")]
    Damaged { name: Arc<str>, what: Malformed },
    #[error(
        "the tier has lost commit {0} of its manifest; check this host's mount or endpoint. If all replicas report \
         this, restore the bucket, or set tieredStoreUrl to a new prefix"
    )]
    LostCommit(u64),
    #[error("another writer has added a commit to the manifest")]
    Conflict,
    #[error(
        "{0} has claimed the tier, so this broker no longer uploads; if that is a clone, see `uringmq admin tier takeover`"
    )]
    Fenced(Arc<str>),
    #[error(
        "the server ignores conditional writes (If-None-Match), so two masters could overwrite each other's commits"
    )]
    NoFencing,
    #[error(
        "the commit log differs from the tier, which ends at log offset {0}; if no replica or original of this \
         store has the tier's log any more, only `uringmq store restore` can bring its messages back, and `uringmq admin \
         tier rewind -b BROKER_NAME --dry-run` shows what the master must drop to go on"
    )]
    Diverged(u64),
    #[error(
        "the commit log begins at offset {log_min}, after the tier's end at {tier_end}; set tieredStoreAllowGaps=true \
         to continue without the messages in between"
    )]
    Gap { tier_end: u64, log_min: u64 },
    #[error(
        "the tier belongs to another broker group of the same name, and was last claimed by {0}, so this broker neither \
         reads nor changes it; set tieredStoreUrl to a prefix of its own"
    )]
    Foreign(Arc<str>),
    #[error(
        "the tier was last claimed by {owner}, and {why}, so this broker neither reads nor changes it; make it a slave \
         of the owner, or set tieredStoreUrl to a prefix of its own. Only if the owner's stores are gone for good, \
         `uringmq admin tier takeover` shows what replacing them would drop"
    )]
    NotOwner { owner: Arc<str>, why: &'static str },
    #[error("cannot rewind: {0}")]
    NoRewind(&'static str),
    /// An operator's command was not carried out. The text says why.
    #[error("{0}")]
    Refused(Arc<str>),
    #[error("{0}")]
    File(Arc<str>),
    #[error("the broker is stopping")]
    Stopping,
}

/// Why stored bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub(crate) &'static str);

impl TierError {
    /// Whether the same request may succeed later without an operator's help.
    pub fn is_transient(&self) -> bool {
        matches!(self, TierError::Unavailable(_) | TierError::Crowded | TierError::Conflict | TierError::Stopping)
    }

    /// Whether an object is missing or damaged.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, TierError::Missing(_) | TierError::Damaged { .. })
    }

    pub(crate) fn file(op: &str, path: &Path, source: &std::io::Error) -> Self {
        TierError::File(format!("{op} {}: {source}", path.display()).into())
    }
}

impl Malformed {
    pub(crate) fn of(self, name: &str) -> TierError {
        TierError::Damaged { name: name.into(), what: self }
    }
}

/// Runs blocking or CPU-heavy work on the blocking thread pool, so that it does not delay reads.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| TierError::Stopping)
}
