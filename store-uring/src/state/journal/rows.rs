//! The journal of a table whose file has no data version. The checksum of the file stands in for one, so a journal
//! applies only to the very file that it extends. Any other file was saved later, and has the journal's changes.
//!
//! A *journal* holds the changes of a table since its file was last saved whole. Each line is a *patch*: the names of
//! the changed rows, the new values of those that still exist, and a version. Apache's tables carry a counter for that
//! purpose, their *data version*.
use super::{Journaled, patch_of, path};
use crate::StoreError;
use crate::io::Io;
use crate::state::json_table;
use serde::{Deserialize, Serialize};
use std::path::Path;
use uringmq_proto::body::patch::Rows;
use uringmq_proto::body::topic::DataVersion;

/// Rows, with the [version](version_of) of the file that they extend.
#[derive(Default, Serialize, Deserialize)]
pub struct Versioned<T> {
    pub version: DataVersion,
    pub rows: T,
}

impl<T: Rows> Journaled for Versioned<T> {
    const FILE: &'static str = T::FILE;
    fn version(&mut self) -> &mut DataVersion {
        &mut self.version
    }
    fn replace(&mut self, names: &[String], part: Self) {
        self.rows.replace(names, part.rows);
    }
}

/// Identifies the contents of a table's file.
pub fn version_of(text: &[u8]) -> DataVersion {
    DataVersion { counter: crc32fast::hash(text).into(), ..DataVersion::default() }
}

impl<T: Rows> Versioned<T> {
    /// Parses the contents of a table's file.
    pub fn parse(text: &[u8]) -> Result<Self, serde_json::Error> {
        Ok(Versioned { version: version_of(text), rows: serde_json::from_slice(text)? })
    }

    /// Applies the intact lines of `journal` that extend this file. Returns the number of rows that they name.
    pub fn apply(&mut self, journal: &[u8]) -> usize {
        let mut changes = 0;
        for patch in journal.split(|byte| *byte == b'\n').filter_map(patch_of::<Self>) {
            if patch.table.version == self.version {
                changes += patch.names.len();
                self.replace(&patch.names, patch.table);
            }
        }
        changes
    }

    /// As [`Versioned::apply`], with the journal in the store at `root`, if there is one.
    pub async fn replay<I: Io>(&mut self, io: &I, root: &Path) -> Result<usize, StoreError> {
        let journal = json_table::read(io, &path::<Self>(root)).await?;
        Ok(self.apply(&journal.unwrap_or_default()))
    }
}
