//! Keeps the released names of items that were renamed, for programs outside this workspace.

pub(crate) mod in_raft_network {
    #[doc(hidden)]
    #[deprecated(note = "use `PeerClient`")]
    pub type Way = crate::raft::network::PeerClient;
}

pub(crate) mod in_state {
    #[doc(hidden)]
    #[deprecated(note = "use `ChangeRequest`")]
    pub type Ask = crate::state::ChangeRequest;
}
