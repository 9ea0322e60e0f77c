//! Keeps the released names of types and free functions that were renamed, for programs outside this workspace.

pub(crate) mod in_commit_log {
    #[doc(hidden)]
    #[deprecated(note = "use `WriteOutcome`")]
    pub type Landed = crate::commit_log::WriteOutcome;
}

pub(crate) mod in_commit_log_retention {
    #[doc(hidden)]
    #[deprecated(note = "use `SpaceLimits`")]
    pub type Room = crate::commit_log::retention::SpaceLimits;
}

pub(crate) mod in_derived_compaction {
    #[doc(hidden)]
    #[deprecated(note = "use `CompactionStore`")]
    pub type Kept<I> = crate::derived::compaction::CompactionStore<I>;
}

pub(crate) mod in_derived_consume_queue {
    // A re-export, because variants cannot be imported through a type alias.
    #[doc(hidden)]
    #[deprecated(note = "use `QueueType`")]
    pub use crate::derived::consume_queue::QueueType as Form;
}

pub(crate) mod in_derived_consume_queue_extension {
    #[doc(hidden)]
    #[deprecated(note = "use `ExtensionConfig`")]
    pub type Place = crate::derived::consume_queue::extension::ExtensionConfig;
}

pub(crate) mod in_derived_dispatch {
    use crate::derived::dispatch::Dispatch;

    #[doc(hidden)]
    #[deprecated(note = "use `for_each_light_queue`")]
    pub fn light_places<'a>(d: &Dispatch<'a>, each: impl FnMut(Dispatch<'a>)) {
        crate::derived::dispatch::for_each_light_queue(d, each);
    }
}

pub(crate) mod in_io_turn {
    #[doc(hidden)]
    #[deprecated(note = "use `AsyncLock`")]
    pub type Turn = crate::io::turn::AsyncLock;
}

pub(crate) mod in_state_journal {
    #[doc(hidden)]
    #[deprecated(note = "use `JournalPosition`")]
    pub type Place = crate::state::journal::JournalPosition;
}

pub(crate) mod in_state_json_table {
    use crate::StoreError;
    use crate::io::Io;
    use std::path::Path;

    #[doc(hidden)]
    #[deprecated(note = "use `save_without_checksum`")]
    pub async fn save_unmarked<I: Io>(io: &I, path: &Path, text: &[u8]) -> Result<(), StoreError> {
        crate::state::json_table::save_without_checksum(io, path, text).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `save_without_backup`")]
    pub async fn save_alone<I: Io>(io: &I, path: &Path, text: &[u8]) -> Result<(), StoreError> {
        crate::state::json_table::save_without_backup(io, path, text).await
    }
}
