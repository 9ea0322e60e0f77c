//! Deliberate bugs that a test enables, one at a time and per thread, to verify that the fault campaign detects them.
//! They need the test-only feature `seeded-bugs`. Without it, [`bug`] is a constant and the code it guards is compiled
//! out.

/// A bug that a test can inject into the store.
#[cfg_attr(not(feature = "seeded-bugs"), expect(unreachable_pub, reason = "only tests name a bug"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A write that was to be durable is acknowledged without a sync.
    AckBeforeSync,
    /// At a roll only the new segment is synced, not the one that the batch closed.
    RollSyncsNewSegmentOnly,
    /// The checkpoint advances past consume queue entries that are not yet synced.
    CheckpointBeforeQueueSync,
    /// Extension units are not synced with the consume queue entries that reference them.
    UnitsNotSynced,
    /// The checkpoint advances past records whose index keys are still only in memory.
    CheckpointBeforeIndexSync,
    /// The log directory is not synced after a segment is created.
    NoDirectorySync,
    /// An expired segment is truncated before its rename out of the log is durable.
    RemovalWithoutDirectorySync,
    /// Bytes past the end of the log are not zeroed when the log is opened.
    NoTailZeroing,
    /// Bytes that a failed batch wrote past the end of the log are not zeroed.
    RefusedBatchLeft,
    /// Segments past the end of the log are not deleted when the log is opened.
    SegmentsBehindKept,
    /// The last block of a write is padded with stale buffer contents instead of zeros.
    PaddingNotCleared,
    /// The queue offsets of a failed batch are not rolled back.
    OffsetKeptAfterRefusal,
    /// A new metadata file is renamed into place before it is synced.
    TableRenamedBeforeSync,
    /// The index header is written before the items that it counts are synced.
    IndexHeaderBeforeItems,
    /// Queue entries are trusted after a crash, whatever the checkpoint says.
    EntriesTrustedAfterCrash,
    /// Recovery truncates a consume queue without zeroing the removed entries.
    QueueTailKept,
    /// Recovery does not dispatch records to light queues (LMQ).
    LightQueuesForgotten,
    /// Recovery accepts a torn record whose last sectors were never written.
    TornRecordKept,
    /// Recovery treats corruption in the synced part of the log as the end of the log.
    DamageEndsLog,
    /// Segments are deleted before the consume queue entries that point into them are synced.
    RetentionBeforeCheckpoint,
    /// Two writes that share a block are in flight at once.
    BlockInTwoWrites,
    /// An `O_DSYNC` write is assumed to make all earlier writes durable too.
    SyncedWriteVouchesForAll,
    /// The shared-memory ring releases bytes when their write starts, instead of when it completes.
    RingReleasedBeforeWrite,
    /// The shared-memory ring accepts more bytes than it can hold.
    RingOverrun,
    /// The shared-memory ring releases bytes whose write failed.
    RingDroppedAtFailedWrite,
    /// Startup copies the shared-memory ring into the commit log although another broker has since written to that log.
    RingReplayedOverOtherLog,
}

impl Bug {
    #[cfg(feature = "seeded-bugs")]
    pub const ALL: [Bug; 26] = [
        Bug::AckBeforeSync,
        Bug::RollSyncsNewSegmentOnly,
        Bug::CheckpointBeforeQueueSync,
        Bug::UnitsNotSynced,
        Bug::CheckpointBeforeIndexSync,
        Bug::NoDirectorySync,
        Bug::RemovalWithoutDirectorySync,
        Bug::NoTailZeroing,
        Bug::RefusedBatchLeft,
        Bug::SegmentsBehindKept,
        Bug::PaddingNotCleared,
        Bug::OffsetKeptAfterRefusal,
        Bug::TableRenamedBeforeSync,
        Bug::IndexHeaderBeforeItems,
        Bug::EntriesTrustedAfterCrash,
        Bug::QueueTailKept,
        Bug::LightQueuesForgotten,
        Bug::TornRecordKept,
        Bug::DamageEndsLog,
        Bug::RetentionBeforeCheckpoint,
        Bug::BlockInTwoWrites,
        Bug::SyncedWriteVouchesForAll,
        Bug::RingReleasedBeforeWrite,
        Bug::RingOverrun,
        Bug::RingDroppedAtFailedWrite,
        Bug::RingReplayedOverOtherLog,
    ];
}

#[cfg(feature = "seeded-bugs")]
mod on {
    use super::Bug;
    use std::cell::Cell;

    thread_local! {
        static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Enables `bug` for all stores on this thread; `None` disables injection.
    pub fn set(bug: Option<Bug>) {
        BUG.set(bug);
    }
    pub(crate) fn bug(which: Bug) -> bool {
        BUG.get() == Some(which)
    }
}

#[cfg(feature = "seeded-bugs")]
pub use on::*;

#[cfg(not(feature = "seeded-bugs"))]
pub(crate) const fn bug(_: Bug) -> bool {
    false
}
