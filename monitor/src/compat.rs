//! Keeps the released names of items that were renamed, for programs outside this workspace.

pub(crate) mod in_priority {
    #[doc(hidden)]
    #[deprecated(note = "use `lower_thread_priority`")]
    pub fn give_way() {
        crate::priority::lower_thread_priority();
    }
}

pub(crate) mod in_survey {
    #[doc(hidden)]
    #[deprecated(note = "use `ShardRows`")]
    pub type Share = crate::survey::ShardRows;
}

pub(crate) mod in_watch {
    #[doc(hidden)]
    #[deprecated(note = "use `ServerStatus`")]
    pub type Seen = crate::watch::ServerStatus;
}
