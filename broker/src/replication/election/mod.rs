//! Controller mode: the broker's role and epochs, and which replicas may be elected.
pub mod controller;
pub(crate) mod epoch_file;
pub(crate) mod last_copies;
pub(crate) mod node_members;
pub(crate) mod own_writes;
pub(crate) mod probe;
pub(crate) mod qualify;
pub(crate) mod replica_state;
pub(crate) mod sync_set;
