//! One fixed-length commit log file: naming, preallocation and removal. Used by the appender and its keeper.
//!
//! The Apache broker rejects a `commitlog/` that contains a file of any length other than the configured one. So a
//! segment is created in a sibling directory and renamed into place at full length, and an expired segment is renamed
//! out before it is truncated.
pub(crate) use crate::commit_log::places::name;
use crate::commit_log::places::{SegmentDir, SegmentDirs};
use crate::commit_log::retention::SpaceLimits;
use crate::io::seeded::{Bug, bug};
use crate::io::{ALIGN, Access, File, Io, Open, write_all};
use crate::{StoreError, file_failed};
use std::io;
use std::path::{Path, PathBuf};
use uringmq_proto::record::{BLANK_BYTES_MIN, MAGIC_BLANK};
use uringmq_proto::types::PhyOffset;

/// Bytes freed per truncation when deleting a segment. A step occupies the file system journal for a few ms, whereas a
/// whole GiB takes about 100 ms.
const TRUNCATE_STEP_BYTES: u64 = 64 << 20;

const DIRECT: Open = Open { access: Access::Write, direct: true };

/// An open segment.
pub(crate) struct Segment<F> {
    pub(crate) start: u64,
    pub(crate) file: F,
}

/// Classifies the contents of a segment file, to choose between duplicates. Ordered from least to most valuable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contents {
    /// All zeros: preallocated and never used. The Apache broker leaves such a file behind when a disk fills up before
    /// the segment is needed.
    Zeros,
    /// A single blank record, written in place of a missing segment.
    Blank,
    Records,
}

impl Contents {
    /// Classifies `piece`, the bytes read at position `at` of a segment file. To classify the whole file, take the
    /// maximum of the results for all of its pieces.
    pub fn of_piece(at: u64, piece: &[u8]) -> Contents {
        let is_blank = at == 0 && piece.get(4..BLANK_BYTES_MIN) == Some(&MAGIC_BLANK.to_be_bytes());
        let (least, rest) =
            if is_blank { (Contents::Blank, &piece[BLANK_BYTES_MIN..]) } else { (Contents::Zeros, piece) };
        if rest.iter().all(|byte| *byte == 0) { least } else { Contents::Records }
    }
}

/// The offset in a segment's name; `None` for any other name.
pub(crate) fn parse_name(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    (name.len() == 20 && name.bytes().all(|b| b.is_ascii_digit())).then(|| name.parse().ok())?
}

/// Converts an I/O error: to `NoSpace` for a full disk or quota (the log stays usable), otherwise to `Io`.
pub(crate) fn store_error(op: &'static str, at: u64, source: io::Error) -> StoreError {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::NoSpace(PhyOffset(at)),
        _ => StoreError::Io { op, at: PhyOffset(at), source },
    }
}

/// Durably creates the segment at `start`, at full size and zero-filled. If allocation fails in one directory, the next
/// is tried.
pub(crate) async fn make<I: Io>(
    io: &I,
    places: &SegmentDirs,
    (start, bytes): (u64, u64),
    limits: SpaceLimits,
) -> Result<Segment<I::File>, StoreError> {
    let mut failures = Vec::new();
    for place in places.choose(io, start, bytes, limits).await.map_err(|e| store_error("open", start, e))? {
        let scratch = place.scratch.join(name(start));
        let file = match allocate(io, &scratch, bytes).await {
            Ok(file) => file,
            Err((op, e)) => {
                // Free the partly allocated space. If removal fails, the next startup deletes the file.
                let _ = io.remove(&scratch).await;
                failures.push((place, store_error(op, start, e)));
                continue;
            }
        };
        if let Err(e) = io.rename(&scratch, &place.segment(start)).await {
            let _ = io.remove(&scratch).await;
            return Err(store_error("rename", start, e));
        }
        if !bug(Bug::NoDirectorySync) {
            io.sync_dir(&place.log).await.map_err(|e| store_error("sync directory", start, e))?;
        }
        for (failed, error) in failures {
            let (dir, instead) = (failed.log.display(), place.log.display());
            tracing::warn!(%dir, %error, %instead, "failed to create a commit log segment; using another directory");
        }
        return Ok(Segment { start, file });
    }
    // Retention can remedy a full disk, so that failure is the one to report.
    Err(failures.into_iter().map(|(_, e)| e).max_by_key(StoreError::is_no_space).expect("a directory was tried"))
}

/// Creates a zero-filled file of `bytes` and syncs its size. An error includes the name of the failed operation.
async fn allocate<I: Io>(io: &I, path: &Path, bytes: u64) -> Result<I::File, (&'static str, io::Error)> {
    match io.remove(path).await {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(("remove", e)),
        _ => {}
    }
    let file = io.open(path, Open { access: Access::CreateNew, direct: true }).await.map_err(|e| ("open", e))?;
    file.allocate(bytes).await.map_err(|e| ("allocate", e))?;
    file.sync().await.map_err(|e| ("sync", e))?; // The size must be durable before the file is renamed into the log.
    Ok(file)
}

/// Replaces a missing segment with a sparse file holding one blank record, which all readers skip. The file gets the
/// modification time of the previous segment, which must be in `place`, so that it does not hold up retention.
pub(crate) async fn make_blank<I: Io>(io: &I, place: &SegmentDir, start: u64, bytes: u64) -> io::Result<()> {
    let scratch = place.scratch.join(name(start));
    let file = io.open(&scratch, Open { access: Access::Create, direct: true }).await?;
    file.set_len(0).await?;
    file.set_len(bytes).await?;
    let mut head = file.buffer(ALIGN);
    head.as_mut()[..8].copy_from_slice(&(bytes << 32 | u64::from(MAGIC_BLANK)).to_be_bytes());
    write_all(&file, 0, head).await.0?;
    io.set_modified(&scratch, io.metadata(&place.segment(start - bytes)).await?.modified_ms).await?;
    file.sync().await?;
    io.rename(&scratch, &place.segment(start)).await?;
    io.sync_dir(&place.log).await
}

/// Opens the existing segment at `start`; `None` when there is none.
pub(crate) async fn open<I: Io>(
    io: &I,
    places: &SegmentDirs,
    start: u64,
    bytes: u64,
) -> Result<Option<Segment<I::File>>, StoreError> {
    let (place, file) = match places.open(io, start, DIRECT).await {
        Ok(found) => found,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(store_error("open", start, e)),
    };
    let found = file.len().await.map_err(|e| store_error("stat", start, e))?;
    if found != bytes {
        let what = format!("has {found} bytes instead of {bytes} (mappedFileSizeCommitLog)");
        return Err(StoreError::Refused { path: place.segment(start), what });
    }
    Ok(Some(Segment { start, file }))
}

/// Durably moves a segment from the log into the scratch directory. Returns the paths to pass to [`free`].
pub(crate) async fn move_to_scratch<I: Io>(
    io: &I,
    places: &SegmentDirs,
    start: u64,
) -> Result<Vec<PathBuf>, StoreError> {
    let holders = match places.only() {
        Some(place) => std::slice::from_ref(place),
        None => match places.find(io, start).await {
            Ok((place, _)) => std::slice::from_ref(place),
            // An earlier attempt may have moved the segment out and then failed to sync. Its directory is unknown, so
            // sync and clean up all of them.
            Err(e) if e.kind() == io::ErrorKind::NotFound => &places.all[..],
            Err(e) => return Err(store_error("stat", start, e)),
        },
    };
    let mut taken = Vec::new();
    for place in holders {
        let scratch = place.scratch.join(name(start));
        match io.rename(&place.segment(start), &scratch).await {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(store_error("rename", start, e)),
            _ => {}
        }
        if !bug(Bug::RemovalWithoutDirectorySync) {
            io.sync_dir(&place.log).await.map_err(|e| store_error("sync directory", start, e))?;
        }
        taken.push(scratch);
    }
    Ok(taken)
}

/// Deletes files that `move_to_scratch` moved to a scratch directory, truncating each in steps.
pub(crate) async fn free<I: Io>(io: &I, paths: Vec<PathBuf>) -> Result<(), StoreError> {
    for path in paths {
        free_in_steps(io, &path).await.map_err(|e| file_failed("remove", &path, e))?;
    }
    Ok(())
}

async fn free_in_steps<I: Io>(io: &I, path: &Path) -> io::Result<()> {
    let file = match io.open(path, Open { access: Access::Write, direct: false }).await {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(e),
    };
    let mut bytes = file.len().await?;
    while bytes > TRUNCATE_STEP_BYTES {
        bytes -= TRUNCATE_STEP_BYTES;
        file.set_len(bytes).await?;
    }
    drop(file);
    io.remove(path).await
}
