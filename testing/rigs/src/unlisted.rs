//! Checks that every file of a store has a row in the store's table of files, for both rigs.
use std::path::Path;
use uringmq_bench::support::error::BenchError;

/// Returns a violation if the store has other files.
pub(crate) fn files(store: &Path) -> Result<Option<String>, BenchError> {
    let files = uringmq_kit::unlisted_files(store).map_err(BenchError::io(format!("listing {}", store.display())))?;
    Ok((!files.is_empty()).then(|| format!("{} has files without a row in store_files.rs: {files:?}", store.display())))
}
