//! The broker group that a prefix belongs to.
use serde::{Deserialize, Serialize};
use uringmq_proto::body::identity::RandomId;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// `None` until a master with a group id has claimed the tier, as in format 1.
    pub group: Option<RandomId>,
    /// Counts the restores and takeovers. Each of them replaces all stores that the group had.
    pub term: u64,
}
