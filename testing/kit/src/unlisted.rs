//! Finds the files of a store that the table of a store's files does not know.
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use uringmq_proto::store_files::{ALL, CONFIG_DIR};

/// Returns the files and folders of the store at `root` that have no row, sorted and relative to `root`. It does not
/// look into a folder that has a row. Blocks.
///
/// # Errors
/// Fails if `root` or its `config/` cannot be listed.
pub fn unlisted_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut listed = BTreeSet::from_iter(ALL.iter().flat_map(|file| file.with_companions(Path::new(""))));
    listed.extend([CONFIG_DIR, "lost+found"].map(PathBuf::from));
    let mut found = BTreeSet::new();
    for dir in ["", CONFIG_DIR].map(Path::new) {
        for entry in std::fs::read_dir(root.join(dir))? {
            found.insert(dir.join(entry?.file_name()));
        }
    }
    Ok(found.difference(&listed).cloned().collect())
}
