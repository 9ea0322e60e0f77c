//! The decisions by which a replica repairs its commit log from its peers' copies.
pub mod damage;
pub mod peer_wait;
pub mod reconcile;
