//! Finds segments in the log's directories, and chooses the directory of a new one. With a single directory neither needs any I/O.
use crate::commit_log::dirs::{LogDirs, asides};
use crate::commit_log::retention::Room;
use crate::io::{Io, Metadata, Open, Space};
use crate::{StoreConfig, StoreError, file_failed};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// One directory of the log.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) log: PathBuf,
    /// Segments being made and being removed; on the log's filesystem, for the renames: beside the log's directory, or in it
    /// (Apache skips directories there) when the log's directory is a mount point.
    pub(crate) aside: PathBuf,
}

impl Place {
    /// As a reader needs it: where the aside is has not been looked up.
    fn of(log: &Path) -> Place {
        let [beside, _] = asides(log);
        Place { aside: beside, log: log.to_owned() }
    }

    /// Makes the directories, durably, and finds out which aside can be used.
    pub(crate) async fn make<I: Io>(io: &I, log: &Path) -> io::Result<Place> {
        let [beside, inside] = asides(log).map(|aside| Place { aside, log: log.to_owned() });
        io.create_dir(&beside.log).await?;
        for known in [&inside, &beside] {
            // The log may have been moved to another disk since the aside was made.
            if io.metadata(&known.aside).await.is_ok_and(|found| found.is_dir)
                && io.same_mount(&known.aside, &known.log).await
            {
                return Ok(known.clone());
            }
        }
        let tried = async {
            io.create_dir(&beside.aside).await?;
            io.rename(&beside.aside, &inside.aside).await?;
            io.rename(&inside.aside, &beside.aside).await
        };
        let place = match tried.await {
            Ok(()) => beside,
            Err(e) => {
                use io::ErrorKind::{CrossesDevices, PermissionDenied, ReadOnlyFilesystem};
                if !matches!(e.kind(), CrossesDevices | PermissionDenied | ReadOnlyFilesystem) {
                    return Err(e);
                }
                let _ = io.remove_dir(&beside.aside).await; // only made to try
                io.create_dir(&inside.aside).await?;
                inside
            }
        };
        let parents = place.log.ancestors().filter(|dir| !dir.as_os_str().is_empty());
        for parent in parents {
            match io.sync_dir(parent).await {
                Err(e) if e.kind() == io::ErrorKind::PermissionDenied => break, // so it is not one made just now
                done => done?,
            }
        }
        Ok(place)
    }

    pub(crate) fn segment(&self, start: u64) -> PathBuf {
        self.log.join(name(start))
    }
}

/// The space of each directory of an open log, in the order of [`LogDirs::all`]; an error for one that is unavailable.
pub async fn spaces<I: Io>(io: &I, dirs: &LogDirs) -> Vec<io::Result<Space>> {
    let mut spaces = Vec::new();
    for dir in dirs.all() {
        spaces.push(if dirs.are_several() { space_of(io, dir).await } else { io.space(dir).await });
    }
    spaces
}

/// `NotFound` also if the disk was unmounted, which leaves a directory without an aside.
async fn space_of<I: Io>(io: &I, dir: &Path) -> io::Result<Space> {
    io.metadata(dir).await?;
    let [beside, inside] = asides(dir);
    if io.metadata(&inside).await.is_err() {
        io.metadata(&beside).await?;
    }
    io.space(dir).await
}

/// All directories of the log, the writable ones first.
#[derive(Clone, Debug)]
pub(crate) struct Places {
    pub(crate) all: Vec<Place>,
    writable: usize,
}

impl Places {
    /// For reading.
    pub(crate) fn of(config: &StoreConfig) -> Places {
        let dirs = config.log_dirs();
        Places { all: dirs.all().iter().map(|dir| Place::of(dir)).collect(), writable: dirs.writable().len() }
    }

    /// For writing: [`Place::make`] for each directory.
    pub(crate) async fn make<I: Io>(io: &I, dirs: &LogDirs) -> Result<Places, StoreError> {
        if dirs.writable().is_empty() {
            let what = "no commit log directory is writable".to_owned();
            return Err(StoreError::Refused { path: dirs.first().to_owned(), what });
        }
        let mut all = Vec::new();
        for dir in dirs.all() {
            all.push(Place::make(io, dir).await.map_err(|e| file_failed("create directories for", dir, e))?);
            if dirs.are_several() {
                // A killed process may have left a rename unsynced. A later one in another directory must not outlast it.
                io.sync_dir(dir).await.map_err(|e| file_failed("sync", dir, e))?;
            }
        }
        Ok(Places { all, writable: dirs.writable().len() })
    }

    /// The directory, if the log has just one.
    pub(crate) fn only(&self) -> Option<&Place> {
        self.all.first().filter(|_| self.all.len() == 1)
    }

    pub(crate) async fn open<I: Io>(&self, io: &I, start: u64, how: Open) -> io::Result<(&Place, I::File)> {
        self.search(io, start, async |path| io.open(path, how).await).await
    }

    pub(crate) async fn find<I: Io>(&self, io: &I, start: u64) -> io::Result<(&Place, Metadata)> {
        self.search(io, start, async |path| io.metadata(path).await).await
    }

    /// The first directory in which `attempt` succeeds on the segment. `NotFound` means that every directory is there and none has it.
    async fn search<I: Io, T>(
        &self,
        io: &I,
        start: u64,
        attempt: impl AsyncFn(&Path) -> io::Result<T>,
    ) -> io::Result<(&Place, T)> {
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

    /// The directories to try for the segment at `start`, in order; at least one. Those that have room take turns, and the others follow,
    /// the emptiest first.
    pub(crate) async fn choose<I: Io>(&self, io: &I, start: u64, bytes: u64, room: Room) -> io::Result<Vec<&Place>> {
        if let Some(place) = self.only() {
            return Ok(vec![place]);
        }
        // An attempt that failed after its rename left this file. A second copy elsewhere could hide behind it.
        if let Ok((place, _)) = self.find(io, start).await {
            return Ok(vec![place]);
        }
        let (mut roomy, mut short, mut failed) = (Vec::new(), Vec::new(), None);
        for place in &self.all[..self.writable] {
            match space_of(io, &place.log).await {
                Ok(space) if room.is_in(space) && space.free_bytes >= bytes => roomy.push(place),
                Ok(space) => short.push((space.used_percent(), place)),
                Err(e) => failed = Some(unavailable(&place.log, &e)),
            }
        }
        let turns = [roomy.len(), short.len()].map(|dirs| (start / bytes) as usize % dirs.max(1));
        roomy.rotate_left(turns[0]);
        short.rotate_left(turns[1]); // the sort is stable, so equally full ones take turns too
        short.sort_by_key(|(used, _)| *used);
        roomy.extend(short.into_iter().map(|(_, place)| place));
        match failed {
            Some(e) if roomy.is_empty() => Err(e),
            _ => Ok(roomy),
        }
    }
}

fn unavailable(dir: &Path, e: &io::Error) -> io::Error {
    io::Error::other(format!("commit log directory {} is unavailable: {e}", dir.display()))
}

/// 20 digits: the offset of the file's first byte.
pub(crate) fn name(start: u64) -> String {
    format!("{start:020}")
}
