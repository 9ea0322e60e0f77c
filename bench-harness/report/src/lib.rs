//! The report of a latency experiment, shared by `bench sweep`, `compare` and `ramp`. Each of them fills a
//! [`result::Run`], which can be saved. Everything else is derived from one run, or from two for `bench report`.
//!
//! The modules are layers, listed from the lowest.
pub(crate) mod result;

pub(crate) mod stages;

pub(crate) mod observe;

mod noise;

mod view;

mod verdict;

mod differences;

mod charts;

mod tables;

mod page;

pub(crate) mod files;

#[cfg(test)]
mod tests;
