//! Restores messages that a killed broker had acknowledged but not yet written, by copying them from its shared-memory
//! [ring](super::ring) to the commit log. Runs before recovery, under the store's lock, and can be repeated after a
//! crash.
use super::batch::{align_down, align_up};
use super::known_dirs;
use super::places::SegmentDirs;
use super::ring::{Marker, Ring, marker_path, remove_marker};
use super::segment::{self, store_error};
use crate::io::seeded::{Bug, bug};
use crate::io::shared::SharedMemory;
use crate::io::{File, Io, write_all};
use crate::state::{checkpoint, json_table};
use crate::{StoreConfig, StoreError};
use std::path::PathBuf;

/// Maximum size of one read.
const READ_BYTES: u64 = 512 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replay {
    /// The previous process used no shared-memory ring, or shut down cleanly.
    NoRing,
    /// All acknowledged records are in the log. `bytes` is the size of the replayed range, or 0 if nothing was missing.
    Done { bytes: u64 },
    /// The shared-memory file that buffered acknowledged records no longer exists, for example after a machine crash.
    Gone(PathBuf),
    /// The shared-memory ring at this path is invalid or does not match this commit log, for the given reason. It was
    /// neither replayed nor deleted.
    Refused(PathBuf, String),
}

impl Replay {
    /// Whether acknowledged messages may be missing.
    pub fn may_have_lost(&self) -> bool {
        matches!(self, Replay::Gone(_) | Replay::Refused(..))
    }

    /// A line for the repair report; none if the log was complete.
    pub fn note(&self) -> Option<String> {
        Some(match self {
            Replay::NoRing | Replay::Done { bytes: 0 } => return None,
            Replay::Done { bytes } => format!("replayed {bytes} bytes from the ring"),
            Replay::Gone(path) => format!(
                "the ring {} is gone (the machine or container restarted, or the store was copied); messages that were acknowledged \
                 but not yet synced may be lost",
                path.display()
            ),
            Replay::Refused(path, why) => {
                format!("the ring {} was not replayed and is kept: {why}; its messages are missing", path.display())
            }
        })
    }
}

/// Replays the store's shared-memory ring, if any, into the commit log. After an error, the ring and its marker file
/// remain for the next attempt.
pub async fn replay<I: Io + SharedMemory>(io: &I, config: &StoreConfig) -> Result<Replay, StoreError> {
    let root = &config.root;
    let Some(text) = json_table::read(io, &marker_path(root)).await? else { return Ok(Replay::NoRing) };
    // Fail early if a commit log directory is missing. Otherwise the shared-memory ring would appear not to match the
    // log, and its messages would never be replayed.
    known_dirs::verify(io, root, &config.log_dirs).await?;
    let Marker { path } = serde_json::from_slice(&text).map_err(|e| StoreError::Refused {
        path: marker_path(root),
        what: format!("unreadable: {e}; remove the file to start without the ring's messages"),
    })?;
    let region = io.open_region(&path, root).map_err(|e| {
        let remedy = format!("remove {} to start without its messages", marker_path(root).display());
        StoreError::Refused { path: path.clone(), what: format!("cannot open the ring: {e}; {remedy}") }
    })?;
    let outcome = match region.map(|region| Ring::found(region, path.clone())) {
        None => Replay::Gone(path),
        Some(Err(why)) => Replay::Refused(path, format!("it {why}")),
        Some(Ok(ring)) => match write_missing(io, config, &ring).await? {
            Some(bytes) => return ring.remove(io, root).await.map(|()| Replay::Done { bytes }),
            None => Replay::Refused(path, "the commit log has changed since".to_owned()),
        },
    };
    remove_marker(io, root).await?;
    Ok(outcome)
}

/// Writes the acknowledged bytes that exist only in the shared-memory `ring` to the commit log. Returns their count, or
/// `None` if the log's contents do not match the ring.
async fn write_missing<I: Io>(io: &I, config: &StoreConfig, ring: &Ring) -> Result<Option<u64>, StoreError> {
    if !ring.has_unwritten() {
        return Ok(Some(0));
    }
    let start = ring.written - ring.written % ring.segment_bytes;
    let Some(segment) = segment::open(io, &SegmentDirs::of(config), start, ring.segment_bytes).await? else {
        return Ok(None);
    };
    let failed = |op| move |e| store_error(op, ring.written, e);
    // Also read the 8 log bytes after `ring.end`, to detect a record that another broker wrote there. They are in the
    // same segment, because no record uses a segment's last 8 bytes.
    let from = align_down(ring.kept_from());
    let to = align_up(ring.end + 8);
    let mut blocks = segment.file.buffer((to - from) as usize);
    for (at, piece) in (from..).step_by(READ_BYTES as usize).zip(blocks.as_mut().chunks_mut(READ_BYTES as usize)) {
        let read = segment.file.read_at(at - start, piece.len()).await.map_err(failed("read"))?;
        if read.as_ref().len() < piece.len() {
            return Err(failed("read")(std::io::ErrorKind::UnexpectedEof.into()));
        }
        piece.copy_from_slice(read.as_ref());
    }
    let wanted = ring.contents();
    let (found, behind) = blocks.as_mut()[(ring.kept_from() - from) as usize..].split_at_mut(wanted.len());
    if found == wanted {
        return Ok(Some(0));
    }
    let known = (ring.written - ring.kept_from()) as usize;
    if !(is_unfinished(found, &wanted, known) && behind.iter().all(|b| *b == 0) || bug(Bug::RingReplayedOverOtherLog)) {
        return Ok(None);
    }
    found.copy_from_slice(&wanted);
    // Recreate the `abort` file, so that crash recovery runs after the replay. Another broker may have started and
    // stopped cleanly since the kill, which deletes that file.
    checkpoint::mark_running(io, &config.root).await?;
    write_all(&segment.file, from - start, blocks).await.0.map_err(failed("write"))?;
    segment.file.datasync().await.map_err(failed("sync"))?;
    Ok(Some(ring.end - ring.written))
}

/// Whether `found` could result from interrupted writes of `wanted`: the first `known` bytes match, and each later byte
/// matches or is zero.
fn is_unfinished(found: &[u8], wanted: &[u8], known: usize) -> bool {
    found[..known] == wanted[..known] && found.iter().zip(wanted).all(|(found, wanted)| found == wanted || *found == 0)
}
