//! One line of a table's journal.
use serde::{Deserialize, Serialize};

/// One change to a table. `names` lists the changed entries; those absent from `table` were deleted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Patch<T> {
    pub names: Vec<String>,
    /// The new values of the changed entries, and the data version after the change.
    pub table: T,
}
