//! Checks two properties of the parsers: no input causes a panic, and accepted input survives being written and parsed
//! again. Each module has a `check` function and its `seeds`. cargo-fuzz runs them through `targets/`, and the
//! integration tests of `uringmq` run them on seeded mutations.
pub mod bodies;
pub mod files;
pub mod frames;
pub mod messages;
pub mod seeds;
pub mod tier;
