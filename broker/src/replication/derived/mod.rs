//! Scrubs the files that are derived from the commit log, and makes the repairs that their readers cannot. Runs on
//! shard 0.
