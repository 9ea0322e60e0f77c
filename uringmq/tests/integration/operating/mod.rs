//! Tests the operator interfaces: the HTTP port, `uringmq admin` and the log. `bench-harness/interop/operations` adds
//! tests with a browser, promtool, mqadmin and the Apache broker.
mod admin;
mod bench_group;
mod bench_presets;
pub(crate) mod console;
mod definitions;
mod drain;
mod lag;
mod logs;
mod metrics;
mod on_call;
mod usage;
