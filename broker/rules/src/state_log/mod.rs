//! The rules of the state log.
pub mod id_watch;
