//! Fault injection: kill -9 of a single broker (`bench kill` and `bench chaos`).
pub(crate) mod kill;
