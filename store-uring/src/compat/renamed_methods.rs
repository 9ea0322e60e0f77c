//! Keeps the released names of methods that were renamed, for programs outside this workspace.
use crate::StoreError;
use crate::commit_log::log_reader::LogReader;
use crate::commit_log::retention::{Policy, SpaceLimits};
use crate::commit_log::{Appender, Keeper, WriteOutcome, Written};
use crate::derived::compaction::CompactionStore;
use crate::derived::consume_queue::ConsumeQueue;
use crate::io::Io;
use crate::recovery::open::RepairReport;

impl<I: Io> Appender<I> {
    #[doc(hidden)]
    #[deprecated(note = "use `complete_write`")]
    pub fn land(&mut self, outcome: WriteOutcome) -> Result<Written, StoreError> {
        self.complete_write(outcome)
    }
}

impl<I: Io> CompactionStore<I> {
    #[doc(hidden)]
    #[deprecated(note = "use `release_cache`")]
    pub fn rest(&self) {
        self.release_cache();
    }
}

impl<I: Io> ConsumeQueue<I> {
    #[doc(hidden)]
    #[deprecated(note = "use `replace_former`")]
    pub async fn succeed(&self, former: &Self) -> Result<(), StoreError> {
        self.replace_former(former).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `release_if_idle`")]
    pub fn rest(&self) {
        self.release_if_idle();
    }
}

impl<I: Io> Keeper<I> {
    #[doc(hidden)]
    #[deprecated(note = "use `set_space_limits`")]
    pub fn set_room(&self, space_limits: SpaceLimits) {
        self.set_space_limits(space_limits);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `mark_idle`")]
    pub fn note_lull(&self) {
        self.mark_idle();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_idle`")]
    pub fn in_lull(&self) -> bool {
        self.is_idle()
    }
}

impl<I: Io> LogReader<I> {
    #[doc(hidden)]
    #[deprecated(note = "use `release_if_idle`")]
    pub fn rest(&self, uses: u64) -> u64 {
        self.release_if_idle(uses)
    }
}

impl Policy {
    #[doc(hidden)]
    #[deprecated(note = "use `space_limits`")]
    pub fn room(&self) -> SpaceLimits {
        self.space_limits()
    }
}

impl RepairReport {
    #[doc(hidden)]
    #[deprecated(note = "use `has_findings`")]
    pub fn tells(&self) -> bool {
        self.has_findings()
    }
}
