//! For the faults of the cluster rig: removes acknowledged records from the store of a killed broker, to simulate a
//! power failure or a lost disk.
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Truncates the commit log at offset `end`. All other files are kept, so they refer to records that no longer exist.
pub(super) fn shorten_log(store: &Path, end: u64) -> io::Result<()> {
    for entry in fs::read_dir(store.join("commitlog"))? {
        let entry = entry?;
        let Ok(start) = entry.file_name().to_string_lossy().parse::<u64>() else { continue };
        let bytes = entry.metadata()?.len();
        if start >= end {
            fs::remove_file(entry.path())?;
        } else if end - start < bytes {
            let segment = File::options().write(true).open(entry.path())?;
            segment.set_len(end - start)?;
            segment.set_len(bytes)?;
        }
    }
    Ok(())
}

/// Deletes the whole store except the files that preserve the broker's identity in its group.
pub(super) fn empty_store(store: &Path) -> io::Result<()> {
    for entry in fs::read_dir(store)? {
        let path = entry?.path();
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else if !path.ends_with("brokerIdentity") && !path.ends_with("controllerMembers") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
