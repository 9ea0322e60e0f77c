//! Adapters for openraft: the entry type, the durable log, the state machine with its snapshots, and the transport to
//! peers. openraft implements consensus itself.
use crate::state::{ChangeRequest, Outcome};
use openraft::BasicNode;
use std::io::Cursor;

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
        SnapshotData = Cursor<Vec<u8>>,
);

pub(crate) type Raft = openraft::Raft<Types>;
pub type LogId = openraft::LogId<u64>;
pub type Entry = openraft::Entry<Types>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub type Vote = openraft::Vote<u64>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type StorageIoError = openraft::StorageIOError<u64>;
