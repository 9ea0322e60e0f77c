//! Nothing reaches a consumer early, and nothing is starved, stranded or silently skipped.
mod members;
mod popping;
mod rate;
mod receiving;
mod reserve;
mod restarts;
mod store_times;
mod waiting;
