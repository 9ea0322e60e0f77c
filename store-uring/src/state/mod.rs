//! The small state files stored alongside the commit log: checkpoint, lock and JSON tables.
pub mod checkpoint;
pub mod deleted_topics;
pub mod journal;
pub mod json_table;
pub mod lock;
pub mod queue_ends;
pub mod small_file;
pub(crate) mod table_mark;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub(crate) fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(ending);
    PathBuf::from(name)
}
