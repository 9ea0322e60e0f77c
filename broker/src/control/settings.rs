//! Changes the running configuration on all shards, and keeps the group's settings. Runs on shard 0.
