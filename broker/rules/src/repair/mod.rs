//! The decisions by which a replica repairs its commit log from its peers' copies, and keeps the whole of it.
pub mod blocks;
pub mod damage;
pub mod extent;
pub mod forced_expiry;
pub mod peer_wait;
pub mod reconcile;
pub mod segment_copy;
