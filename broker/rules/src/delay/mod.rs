//! The decisions and the in-memory state of delay levels. A *delayed message* waits for one of the fixed delays of
//! `messageDelayLevel`, its *level*. Levels are numbered from 1, and level n uses queue n - 1 of the schedule topic.
pub mod activity;
pub mod due;
pub mod offsets;
