//! A cluster's definitions as one YAML file: `dump` prints it, and `apply` establishes it.
//!
//! A *site* is a broker that keeps definitions of its own: each master, and each of Apache's slaves. For each site,
//! `wanted` turns the `file` into holdings. The comparison of those with the site's own gives the `plan`, which
//! `execute` carries out. No state is kept between runs, so a run that was interrupted is simply repeated.
//!
//! The format is in `docs/reference/definitions.md`.
mod dump;
mod execute;
mod file;
mod plan;
mod sites;
mod wanted;
mod yaml;

pub use dump::dump;
pub use file::Definitions;
pub use plan::{Options, Plan};
pub use sites::Sites;

#[cfg(test)]
mod tests;
