//! Compares the settings of a group's replicas. Runs on shard 0.
