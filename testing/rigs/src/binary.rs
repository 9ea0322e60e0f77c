//! Finds the `uringmq` binary that a rig tests.
use std::path::{Path, PathBuf};
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::process::this_binary;

/// Returns the absolute path of `given`, which is the value of `flag`, or else of the `uringmq` beside this program.
pub(crate) fn under_test(flag: &str, given: Option<&Path>) -> Result<PathBuf, BenchError> {
    let path = match given {
        Some(path) => path.to_owned(),
        None => this_binary()?.with_file_name("uringmq"),
    };
    path.canonicalize().map_err(BenchError::io(format!("{flag} {}", path.display())))
}
