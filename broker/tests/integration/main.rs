//! Tests of the broker's public interface.
#[path = "../../../uringmq/tests/integration/common/generated.rs"]
mod generated;
mod released_shard;
mod request_table;
