//! Records the directories of a commit log that has several, so that startup notices a missing one.
//!
//! The segment files alone cannot reveal the loss: without its oldest or newest segments, a log just looks shorter. So
//! each directory gets a marker, an empty subdirectory with a unique name, which the Apache broker skips and which
//! moves with the directory. [`RECORD`] lists the markers, and is written before a new directory gets a segment. A log
//! in a single directory has no marker and no such file.
use crate::commit_log::segment::parse_name;
use crate::io::Io;
use crate::state::json_table;
use crate::{StoreError, file_failed as failed};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::store_files;

/// The file that lists each commit log directory and the marker subdirectory that identifies it. The path is relative
/// to the store root.
pub const RECORD: &str = store_files::LOG_DIRS.relative;
/// A flag file, relative to the store root. The operator creates it to start the broker despite lost segments, and that
/// startup removes it.
pub const ACCEPT_LOSS: &str = store_files::ACCEPT_MISSING_SEGMENTS.relative;
/// Name prefix of the empty subdirectory that identifies a commit log directory. It must sort before segment names,
/// because the Apache broker removes an empty segment file only if its name sorts last across all log directories.
const MARKER_PREFIX: &str = "0-uringmq-dir-";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Known {
    path: String,
    marker: String,
}

/// Maps each existing directory to the names of its entries.
type Listings = HashMap<PathBuf, Vec<PathBuf>>;

/// The result of checking for missing commit log directories.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    /// Whether `commitLogDirs.json` lists any directories.
    pub(crate) recorded: bool,
    /// Whether the operator created the flag file [`ACCEPT_LOSS`] to allow startup despite missing segments.
    pub(crate) accepts_loss: bool,
    pub(crate) notes: Vec<String>,
}

impl Verified {
    /// Handles missing segments: fails startup, or only records a warning if the operator has accepted the loss.
    pub(crate) fn report_missing(&mut self, root: &Path, path: &Path, what: String) -> Result<(), StoreError> {
        if self.accepts_loss {
            self.notes.push(format!("{}: {what}; continuing because {ACCEPT_LOSS} exists", path.display()));
            return Ok(());
        }
        let what = format!(
            "{what}; mount every disk of the commit log and list its directory in storePathCommitLog or \
             readOnlyCommitLogStorePaths, or create the file {} to continue without the missing messages",
            root.join(ACCEPT_LOSS).display()
        );
        Err(StoreError::Refused { path: path.to_owned(), what })
    }

    fn check(&mut self, root: &Path, dirs: &LogDirs, known: &[Known], listings: &Listings) -> Result<(), StoreError> {
        let present: HashSet<&PathBuf> = dirs.all().iter().filter_map(|dir| listings.get(dir)).flatten().collect();
        for Known { path, marker } in known {
            let (path, marker) = (PathBuf::from(path), PathBuf::from(marker));
            if present.contains(&marker) {
                continue;
            }
            let what = match listings.get(&path) {
                None => "this commit log directory is missing".to_owned(),
                Some(names) if !names.contains(&marker) => {
                    format!(
                        "this commit log directory lacks its marker {}, so its disk may not be mounted",
                        marker.display()
                    )
                }
                Some(names) => {
                    match names.iter().filter(|name| parse_name(name).is_some() && !present.contains(name)).count() {
                        0 => continue,
                        count => format!(
                            "this directory is no longer configured, but holds {count} of the commit log's segments"
                        ),
                    }
                }
            };
            self.report_missing(root, &path, what)?;
        }
        for dir in dirs.read_only().iter().filter(|dir| !listings.contains_key(*dir)) {
            self.report_missing(root, dir, "this directory of readOnlyCommitLogStorePaths is missing".to_owned())?;
        }
        // If the log does not start at offset 0, an empty directory may be an unmounted disk that holds the older
        // segments. It may also just be newly configured, so warn instead of failing.
        let first = present.iter().filter_map(|name| parse_name(name)).min().unwrap_or(0);
        for dir in dirs.all() {
            let is_used = |name: &PathBuf| parse_name(name).is_some() || is_marker(name);
            if first > 0 && !listings.get(dir).is_some_and(|names| names.iter().any(is_used)) {
                self.notes.push(format!(
                    "{}: has no segments and is taken for a new commit log directory; the log starts at {first}",
                    dir.display()
                ));
            }
        }
        Ok(())
    }
}

fn is_marker(name: &Path) -> bool {
    name.to_str().is_some_and(|name| name.starts_with(MARKER_PREFIX))
}

fn parse(root: &Path, text: Option<Vec<u8>>) -> Result<Vec<Known>, StoreError> {
    text.map_or(Ok(Vec::new()), |text| serde_json::from_slice(&text)).map_err(|e| StoreError::Refused {
        path: root.join(RECORD),
        what: format!("unreadable: {e}; verify that all commit log directories are mounted, and remove the file"),
    })
}

/// Returns the configured directories, followed by those in `commitLogDirs.json`.
fn to_list(dirs: &LogDirs, known: &[Known]) -> Vec<PathBuf> {
    dirs.all().iter().cloned().chain(known.iter().map(|known| PathBuf::from(&known.path))).collect()
}

/// Stores `names`, the result of listing `dir`, in `listings`. A listing error is ignored if the directory is missing
/// or no longer configured.
fn add(
    listings: &mut Listings,
    dirs: &LogDirs,
    dir: PathBuf,
    names: io::Result<Vec<PathBuf>>,
) -> Result<(), StoreError> {
    match names {
        Ok(names) => drop(listings.insert(dir, names)),
        Err(e) if e.kind() != ErrorKind::NotFound && dirs.all().contains(&dir) => return Err(failed("list", &dir, e)),
        Err(_) => {}
    }
    Ok(())
}

/// Checks that no log directory is missing, without modifying anything. Returns `None` if one directory is configured
/// and none are recorded.
pub(crate) async fn verify<I: Io>(io: &I, root: &Path, dirs: &LogDirs) -> Result<Option<Verified>, StoreError> {
    let known = parse(root, json_table::read(io, &root.join(RECORD)).await?)?;
    if known.is_empty() && !dirs.are_several() {
        return Ok(None);
    }
    let mut listings = Listings::new();
    for dir in to_list(dirs, &known) {
        let names = io.list(&dir).await;
        add(&mut listings, dirs, dir, names)?;
    }
    let accepts_loss = io.metadata(&root.join(ACCEPT_LOSS)).await.is_ok();
    let mut verified = Verified { recorded: !known.is_empty(), accepts_loss, notes: Vec::new() };
    verified.check(root, dirs, &known, &listings)?;
    Ok(Some(verified))
}

/// Checks, using blocking I/O, that no log directory is missing or listed under two names. Modifies nothing, and
/// returns warnings.
///
/// # Errors
/// `Refused`, naming the directory and the remedy; `File` if a directory or `commitLogDirs.json` cannot be read.
#[expect(clippy::disallowed_methods, reason = "runs before the shards start")]
pub fn verify_blocking(root: &Path, dirs: &LogDirs) -> Result<Vec<String>, StoreError> {
    let path = root.join(RECORD);
    let known = match std::fs::read(&path) {
        Err(e) if dirs.are_several() && e.kind() != ErrorKind::NotFound => return Err(failed("read", &path, e)),
        text => parse(root, text.ok())?,
    };
    if known.is_empty() && !dirs.are_several() {
        return Ok(Vec::new());
    }
    let mut seen = HashMap::new();
    for dir in dirs.all() {
        if let Some(other) = std::fs::metadata(dir).ok().and_then(|found| seen.insert((found.dev(), found.ino()), dir))
        {
            let what = format!("is the same directory as {}; list each commit log directory once", other.display());
            return Err(StoreError::Refused { path: dir.clone(), what });
        }
    }
    let mut listings = Listings::new();
    for dir in to_list(dirs, &known) {
        let names = std::fs::read_dir(&dir).and_then(|names| names.map(|name| Ok(name?.file_name().into())).collect());
        add(&mut listings, dirs, dir, names)?;
    }
    let mut verified = Verified { accepts_loss: root.join(ACCEPT_LOSS).exists(), ..Verified::default() };
    verified.check(root, dirs, &known, &listings)?;
    Ok(verified.notes)
}

/// Updates `commitLogDirs.json` to list exactly `dirs`, which must exist. Call it after recovery. A full disk does not
/// fail startup, because adding a directory is how an operator fixes a full disk.
pub(crate) async fn record<I: Io>(io: &I, root: &Path, dirs: &LogDirs) -> Result<(), StoreError> {
    let known = parse(root, json_table::read(io, &root.join(RECORD)).await?)?;
    if known.is_empty() && !dirs.are_several() {
        return Ok(());
    }
    remove(io, root, ACCEPT_LOSS).await?;
    match replace(io, root, dirs, &known).await {
        Err(e) if e.is_no_space() => {
            tracing::warn!(error = %e, "failed to record the commit log directories; the next start tries again");
            Ok(())
        }
        done => done,
    }
}

async fn replace<I: Io>(io: &I, root: &Path, dirs: &LogDirs, known: &[Known]) -> Result<(), StoreError> {
    let (mut next, mut stale) = (Vec::new(), Vec::new());
    for (index, dir) in dirs.all().iter().enumerate() {
        let mut markers = io.list(dir).await.map_err(|e| failed("list", dir, e))?;
        markers.retain(|name| is_marker(name));
        if dirs.are_several() {
            let path = dir.to_string_lossy().into_owned();
            let kept = known.iter().find(|known| known.path == path && markers.contains(&PathBuf::from(&known.marker)));
            let marker =
                kept.map_or_else(|| format!("{MARKER_PREFIX}{}-{index}", io.now_ms()), |kept| kept.marker.clone());
            if kept.is_none() {
                io.create_dir(&dir.join(&marker)).await.map_err(|e| failed("create a marker in", dir, e))?;
                io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))?;
            }
            markers.retain(|name| name != Path::new(&marker));
            next.push(Known { path, marker });
        }
        stale.extend(markers.into_iter().map(|name| dir.join(name)));
    }
    if next.is_empty() {
        remove(io, root, RECORD).await?;
    } else if next != known {
        json_table::save_without_backup(io, &root.join(RECORD), &serde_json::to_vec_pretty(&next).expect("strings"))
            .await?;
    }
    // A killed process may have renamed `commitLogDirs.json` into place without syncing the directory.
    let config = root.join("config");
    io.sync_dir(&config).await.map_err(|e| failed("sync", &config, e))?;
    for marker in stale {
        // Ignore errors: a marker directory that `commitLogDirs.json` no longer lists is harmless.
        let _ = io.remove_dir(&marker).await;
    }
    Ok(())
}

async fn remove<I: Io>(io: &I, root: &Path, file: &str) -> Result<(), StoreError> {
    let (path, config) = (root.join(file), root.join("config"));
    match io.remove(&path).await {
        Ok(()) => io.sync_dir(&config).await.map_err(|e| failed("sync", &config, e)),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        Err(e) => Err(failed("remove", &path, e)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let text = br#"[{"path": "/a", "marker": "0-uringmq-dir-1700000000000-0"}]"#;
        let known = parse(Path::new("/s"), Some(text.to_vec())).unwrap();
        assert_eq!(known, [Known { path: "/a".into(), marker: "0-uringmq-dir-1700000000000-0".into() }]);
        assert!(is_marker(Path::new(&known[0].marker)));
    }
}
