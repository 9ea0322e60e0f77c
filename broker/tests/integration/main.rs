//! Tests of the broker's public interface.
#[path = "../../../uringmq/tests/integration/common/generated.rs"]
mod generated;
mod request_table;
