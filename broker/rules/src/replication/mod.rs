//! The decisions of replication.
pub mod delays;
pub mod pace;
