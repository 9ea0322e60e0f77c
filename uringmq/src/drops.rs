//! Tells `uringmq store` which messages the limits and purges of a stopped broker have dropped.
use std::io::ErrorKind;
use std::path::Path;
use uringmq_admin::store::IsDropped;
use uringmq_broker_rules::metadata::generations::Generations;
use uringmq_proto::store_files::{GENERATIONS, GENERATIONS_JOURNAL};
use uringmq_store::state::journal::rows::Versioned;

/// Fails if the table is unreadable. Its backup is no substitute, because that may lack the last purge.
pub(crate) fn read(root: &Path) -> Result<IsDropped, String> {
    let path = GENERATIONS.path(root);
    let mut table = Versioned::<Generations>::default();
    if let Some(text) = read_if_present(&path)? {
        table = Versioned::parse(&text).map_err(|error| {
            format!(
                "{}: {error}, so it is unknown which messages were dropped; start the broker once to repair the file, \
                 or move it away to read those messages too",
                path.display()
            )
        })?;
        table.apply(&read_if_present(&GENERATIONS_JOURNAL.path(root))?.unwrap_or_default());
    }
    Ok(Box::new(move |record| table.rows.has_dropped(record)))
}

fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, String> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("read {}: {error}", path.display())),
    }
}
