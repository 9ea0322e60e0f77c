//! The lines of a table's journal, and the tables whose rows they replace.
use crate::store_files::DELETED_TOPICS;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One change to a table. `names` lists the changed entries; those absent from `table` were deleted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Patch<T> {
    pub names: Vec<String>,
    /// The new values of the changed entries, and the data version after the change.
    pub table: T,
}

/// A table of named rows, or some rows of it.
pub trait Rows: Default + Serialize + DeserializeOwned {
    /// The table's file name in `config/`.
    const FILE: &'static str;
    /// Removes the rows listed in `names`, then inserts the rows of `part`.
    fn replace(&mut self, names: &[String], part: Self);
}

/// The table of deleted topics, with the commit log offset of each deletion.
impl Rows for BTreeMap<String, u64> {
    const FILE: &'static str = DELETED_TOPICS.name();
    fn replace(&mut self, names: &[String], part: Self) {
        for name in names {
            self.remove(name);
        }
        self.extend(part);
    }
}
