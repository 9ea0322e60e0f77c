//! Keeps the released names of items that were renamed, for programs outside this workspace.

pub(crate) mod in_raft_network {
    #[doc(hidden)]
    #[deprecated(note = "use `PeerClient`")]
    pub type Way = crate::raft::network::PeerClient;
}

pub(crate) mod in_state {
    // A re-export, because variants cannot be imported through a type alias.
    #[doc(hidden)]
    #[deprecated(note = "use `ChangeRequest`")]
    pub use crate::state::ChangeRequest as Ask;
}
