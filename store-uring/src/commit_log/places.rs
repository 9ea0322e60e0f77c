//! Finds segments in the log's directories, and chooses the directory of a new one. With a single directory neither
//! needs any I/O.
use crate::commit_log::retention::SpaceLimits;
use crate::io::{Io, Metadata, Open, Space};
use crate::{StoreConfig, StoreError, file_failed};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use uringmq_config::log_dirs::{LogDirs, scratch_dirs};

/// One directory of the log.
#[derive(Clone, Debug)]
pub(crate) struct SegmentDir {
    pub(crate) log: PathBuf,
    /// Scratch directory for segments being created or deleted. Renames require it to be on the log's file system, so
    /// it is a sibling of the log directory, or a child if that is a mount point (the Apache broker skips
    /// subdirectories).
    pub(crate) scratch: PathBuf,
}

impl SegmentDir {
    /// Describes a directory for reading only. No I/O is done, so `scratch` may not be the real scratch directory.
    fn of(log: &Path) -> SegmentDir {
        let [beside, _] = scratch_dirs(log);
        SegmentDir { scratch: beside, log: log.to_owned() }
    }

    /// Creates and syncs the log directory, and selects a scratch directory on the same file system.
    pub(crate) async fn make<I: Io>(io: &I, log: &Path) -> io::Result<SegmentDir> {
        let [beside, inside] = scratch_dirs(log).map(|scratch| SegmentDir { scratch, log: log.to_owned() });
        io.create_dir(&beside.log).await?;
        for known in [&inside, &beside] {
            // Reuse an existing scratch directory only if it is on the log's mount, as renames require. The log may
            // have been moved to another disk.
            if io.metadata(&known.scratch).await.is_ok_and(|found| found.is_dir)
                && io.same_mount(&known.scratch, &known.log).await
            {
                return Ok(known.clone());
            }
        }
        let tried = async {
            io.create_dir(&beside.scratch).await?;
            io.rename(&beside.scratch, &inside.scratch).await?;
            io.rename(&inside.scratch, &beside.scratch).await
        };
        let place = match tried.await {
            Ok(()) => beside,
            Err(e) => {
                use io::ErrorKind::{CrossesDevices, PermissionDenied, ReadOnlyFilesystem};
                if !matches!(e.kind(), CrossesDevices | PermissionDenied | ReadOnlyFilesystem) {
                    return Err(e);
                }
                // The sibling directory failed the rename test, so use a subdirectory of the log instead.
                let _ = io.remove_dir(&beside.scratch).await;
                io.create_dir(&inside.scratch).await?;
                inside
            }
        };
        let parents = place.log.ancestors().filter(|dir| !dir.as_os_str().is_empty());
        for parent in parents {
            match io.sync_dir(parent).await {
                // An inaccessible ancestor was not created by this call, so it needs no sync.
                Err(e) if e.kind() == io::ErrorKind::PermissionDenied => break,
                done => done?,
            }
        }
        Ok(place)
    }

    pub(crate) fn segment(&self, start: u64) -> PathBuf {
        self.log.join(name(start))
    }
}

/// Returns the disk space of each directory of an open log, in the order of [`LogDirs::all`]. An unavailable directory
/// gives an error.
pub async fn spaces<I: Io>(io: &I, dirs: &LogDirs) -> Vec<io::Result<Space>> {
    let mut spaces = Vec::new();
    for dir in dirs.all() {
        spaces.push(if dirs.are_several() { space_of(io, dir).await } else { io.space(dir).await });
    }
    spaces
}

/// Returns the disk space of a log directory. Fails with `NotFound` if the directory is missing, or if neither
/// `<dir>/next` nor `<dir>-next` exists. Startup created one of these, so their absence indicates an unmounted disk.
async fn space_of<I: Io>(io: &I, dir: &Path) -> io::Result<Space> {
    io.metadata(dir).await?;
    let [beside, inside] = scratch_dirs(dir);
    if io.metadata(&inside).await.is_err() {
        io.metadata(&beside).await?;
    }
    io.space(dir).await
}

/// All directories of the log, the writable ones first.
#[derive(Clone, Debug)]
pub(crate) struct SegmentDirs {
    pub(crate) all: Vec<SegmentDir>,
    writable: usize,
}

impl SegmentDirs {
    /// Lists the configured directories for reading only, without creating them.
    pub(crate) fn of(config: &StoreConfig) -> SegmentDirs {
        let dirs = &config.log_dirs;
        SegmentDirs { all: dirs.all().iter().map(|dir| SegmentDir::of(dir)).collect(), writable: dirs.writable().len() }
    }

    /// Prepares every directory for writing with [`SegmentDir::make`].
    pub(crate) async fn make<I: Io>(io: &I, dirs: &LogDirs) -> Result<SegmentDirs, StoreError> {
        if dirs.writable().is_empty() {
            let what = "no commit log directory is writable".to_owned();
            return Err(StoreError::Refused { path: dirs.first().to_owned(), what });
        }
        let mut all = Vec::new();
        for dir in dirs.all() {
            all.push(SegmentDir::make(io, dir).await.map_err(|e| file_failed("create directories for", dir, e))?);
            if dirs.are_several() {
                // A killed process may have added or removed a segment without syncing this directory. Sync it, or a
                // crash could undo that change but keep a later one in another directory.
                io.sync_dir(dir).await.map_err(|e| file_failed("sync", dir, e))?;
            }
        }
        Ok(SegmentDirs { all, writable: dirs.writable().len() })
    }

    /// Returns the log's directory if there is only one.
    pub(crate) fn only(&self) -> Option<&SegmentDir> {
        if self.all.len() == 1 { self.all.first() } else { None }
    }

    pub(crate) async fn open<I: Io>(&self, io: &I, start: u64, how: Open) -> io::Result<(&SegmentDir, I::File)> {
        self.search(io, start, async |path| io.open(path, how).await).await
    }

    pub(crate) async fn find<I: Io>(&self, io: &I, start: u64) -> io::Result<(&SegmentDir, Metadata)> {
        self.search(io, start, async |path| io.metadata(path).await).await
    }

    /// Runs `attempt` on the segment's path in each directory, and returns the first success. `NotFound` means that all
    /// directories are available and none holds the segment.
    async fn search<I: Io, T>(
        &self,
        io: &I,
        start: u64,
        attempt: impl AsyncFn(&Path) -> io::Result<T>,
    ) -> io::Result<(&SegmentDir, T)> {
        if let Some(place) = self.only() {
            return Ok((place, attempt(&place.segment(start)).await?));
        }
        let mut failed = None;
        for place in &self.all {
            match attempt(&place.segment(start)).await {
                Ok(found) => return Ok((place, found)),
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) => failed = Some(io::Error::new(e.kind(), format!("{}: {e}", place.log.display()))),
            }
        }
        if let Some(e) = failed {
            return Err(e);
        }
        for place in &self.all {
            if let Err(e) = space_of(io, &place.log).await {
                return Err(unavailable(&place.log, &e));
            }
        }
        Err(ErrorKind::NotFound.into())
    }

    /// Returns the directories to try for the new segment at `start`, in order; never empty. Directories with enough
    /// free space come first, round-robin. The others follow, emptiest first.
    pub(crate) async fn choose<I: Io>(
        &self,
        io: &I,
        start: u64,
        bytes: u64,
        limits: SpaceLimits,
    ) -> io::Result<Vec<&SegmentDir>> {
        if let Some(place) = self.only() {
            return Ok(vec![place]);
        }
        // An earlier attempt to create this segment may have failed after renaming it into a directory. Reuse that
        // directory, or readers could find the leftover file instead of the new one.
        if let Ok((place, _)) = self.find(io, start).await {
            return Ok(vec![place]);
        }
        let (mut preferred, mut short, mut failed) = (Vec::new(), Vec::new(), None);
        for place in &self.all[..self.writable] {
            match space_of(io, &place.log).await {
                Ok(space) if limits.is_in(space) && space.free_bytes >= bytes => preferred.push(place),
                Ok(space) => short.push((space.used_percent(), place)),
                Err(e) => failed = Some(unavailable(&place.log, &e)),
            }
        }
        let rotations = [preferred.len(), short.len()].map(|dirs| (start / bytes) as usize % dirs.max(1));
        preferred.rotate_left(rotations[0]);
        short.rotate_left(rotations[1]); // The sort is stable, so equally full directories are also used round-robin.
        short.sort_by_key(|(used, _)| *used);
        preferred.extend(short.into_iter().map(|(_, place)| place));
        match failed {
            Some(e) if preferred.is_empty() => Err(e),
            _ => Ok(preferred),
        }
    }
}

fn unavailable(dir: &Path, e: &io::Error) -> io::Error {
    io::Error::other(format!("commit log directory {} is unavailable: {e}", dir.display()))
}

/// Returns a segment's file name: its start offset, padded to 20 digits.
pub(crate) fn name(start: u64) -> String {
    format!("{start:020}")
}
