//! The reports of `uringmq bench`. The runner of `bench-harness` yields a [`result::Run`], which can be saved.
//! Verdicts, tables and charts are derived from one run, or from two for `bench report`.
//!
//! Nothing here runs during a measurement or does any I/O, so a release builds this crate for size.
//!
//! The modules are layers, listed from the lowest.
pub mod numbers;

pub mod markdown;

pub mod plot;

pub mod pauses;

pub mod floor;

pub mod result;

pub mod stages;

mod noise;

pub mod view;

mod verdict;

mod differences;

mod charts;

mod tables;

pub mod page;

pub mod text;

#[cfg(test)]
mod tests;
