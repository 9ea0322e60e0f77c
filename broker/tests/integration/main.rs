//! Tests of the broker's public interface.
mod released_shard;
mod request_table;
