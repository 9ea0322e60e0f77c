//! Copies the commit log from a master to its slaves, by Apache's HA protocols.
pub(crate) mod backlog;
pub(crate) mod greeting;
pub(crate) mod master;
pub(crate) mod pace;
pub(crate) mod piece;
pub(crate) mod record_start;
pub(crate) mod slave;
pub(crate) mod truncate;
