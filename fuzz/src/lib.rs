//! Properties of every parser, for any input: it does not panic, and what it accepts can be written and read again. Each module has a
//! `check` and its `seeds`. cargo-fuzz runs them through `targets/`, and the integration tests include this file to run seeded mutations.
pub mod bodies;
pub mod files;
pub mod frames;
pub mod messages;
pub mod seeds;
