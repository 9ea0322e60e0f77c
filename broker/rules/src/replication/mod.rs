//! The decisions of replication: how far a log counts as copied, who belongs to the SyncStateSet, and when a master
//! takes over or gives way. The services in the broker's `replication` module do the I/O and the logging.
pub mod contact;
pub mod copies;
pub mod delays;
pub mod fitness;
mod followers;
pub mod pace;
pub mod progress;
pub mod resign;
pub mod sync_set;
pub mod take_over;
pub mod truncation;
pub mod view;
