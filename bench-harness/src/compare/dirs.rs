//! Removes the directories of the servers that `bench compare` measures. A side is one such server.
//!
//! | Directory | Contents |
//! | --- | --- |
//! | `--dir`/SIDE | A lone server's configuration, its logs and its `store` |
//! | `--dir`/SIDE-pair | A pair's NameServer, and its master in `master` |
//! | `--slave-dir`/SIDE-slave | A pair's slave |
//! | A [`RingDir`] | The shared memory of the side `memory` |
//!
//! `Side::command_with` creates a server's directory when it writes the configuration. The user chooses `--dir`, which
//! may hold other things, so a directory that no run has written is not removed: see [`remove_earlier_run`].
use crate::support::error::BenchError;
use crate::support::peer::now_ms;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Removes a directory, if it exists.
pub(super) fn remove(dir: &Path) -> Result<(), BenchError> {
    if dir.exists() {
        std::fs::remove_dir_all(dir).map_err(BenchError::io(format!("removing {}", dir.display())))
    } else {
        Ok(())
    }
}

/// Removes a side's directory, unless it is the user's own and only has the same name, such as `/opt/apache`.
pub(super) fn remove_earlier_run(dir: &Path) -> Result<(), BenchError> {
    const WRITTEN_FIRST: [&str; 5] = ["broker.conf", "namesrv.conf", "log", "master", "secured"];
    let has_entries = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if has_entries && !WRITTEN_FIRST.iter().any(|name| dir.join(name).exists()) {
        return Err(BenchError::Process(format!("{} is not from an earlier run; choose another --dir", dir.display())));
    }
    remove(dir)
}

/// A private directory for the ring files of `asyncFlushAck=MEMORY`, removed when dropped. A killed broker leaves its
/// ring behind.
pub(super) struct RingDir(PathBuf);

impl RingDir {
    pub(super) fn below(parent: &Path) -> Result<RingDir, BenchError> {
        let dir = RingDir(parent.join(format!("uringmq-compare-{}-{}", std::process::id(), now_ms())));
        dir.create()?;
        Ok(dir)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Removes all ring files.
    pub(super) fn clear(&self) -> Result<(), BenchError> {
        remove(&self.0)?;
        self.create()
    }

    fn create(&self) -> Result<(), BenchError> {
        let what = format!("creating {} for the side 'memory' (or leave it out of --sides)", self.0.display());
        std::fs::DirBuilder::new().mode(0o700).create(&self.0).map_err(BenchError::io(what))
    }
}

impl Drop for RingDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directory_of_an_earlier_run_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("lib")).unwrap();
        assert!(remove_earlier_run(dir.path()).is_err());
        std::fs::write(dir.path().join("broker.conf"), "").unwrap();
        assert!(remove_earlier_run(dir.path()).is_ok() && !dir.path().exists());
    }
}
