//! Adapters for openraft: the entry type, the durable log, the state machine with its snapshots, and the transport to
//! peers. openraft implements consensus itself.
use crate::state::{ChangeRequest, Outcome};
use openraft::BasicNode;
use std::fmt;

pub(crate) mod chunks;
pub(crate) mod integrity;
pub mod journal;
pub(crate) mod log_store;
pub(crate) mod machine;
mod mark;
pub mod network;
pub(crate) mod notes;
mod pool;
pub(crate) mod rejoin;

openraft::declare_raft_types!(
    /// The openraft type configuration. Log entries are requests, and applying one yields its outcome. The node id of
    /// `n2` is 2.
    pub Types:
        D = ChangeRequest,
        R = Outcome,
        NodeId = u64,
        Node = BasicNode,
);

/// openraft's log lines show the entries.
impl fmt::Display for ChangeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

pub(crate) type Raft = openraft::Raft<Types, machine::Machine>;
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub type LogId = openraft::LogId<LeaderId>;
pub type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<ChangeRequest, Membership>>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub type Vote = openraft::Vote<LeaderId>;
