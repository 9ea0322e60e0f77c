//! Replicates what is not a message: topics, groups, offsets, settings and the progress of deliveries.
pub(crate) mod forward;
pub(crate) mod group_settings;
pub(crate) mod older_data;
pub(crate) mod polling;
pub(crate) mod queue_ends;
pub(crate) mod state_log;
pub(crate) mod tables;
