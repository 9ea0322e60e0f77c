//! Checks, before recovery changes anything, that the segments of several directories form one whole log.
//!
//! With one directory, a missing segment is lost, and recovery continues without it. With several, it is more likely on
//! a disk that is not mounted. So the start is refused until the operator has mounted the disk or accepted the loss.
use crate::commit_log::known_dirs::Verified;
use crate::commit_log::segment::Contents;
use crate::io::{Access, File, Io, Open};
use crate::recovery::log_scan::{At, Cursor, READ_BYTES, SegmentFile, Segments, begins_with_zeros, segment_files};
use crate::state::checkpoint;
use crate::{StoreConfig, StoreError, file_failed as failed};
use std::path::Path;

/// Fails if the log has a gap, or if two copies of a segment both hold records. Deletes duplicate copies that hold no
/// records.
pub(super) async fn check_segments<I: Io>(
    io: &I,
    config: &StoreConfig,
    verified: &mut Verified,
) -> Result<(), StoreError> {
    let files = segment_files(io, &config.log_dirs, &mut Vec::new()).await?;
    // If no file has the configured size, `mappedFileSizeCommitLog` is probably wrong. Skip the gap check, so that
    // recovery reports the size instead of misleading gaps.
    if files.iter().any(|(_, _, bytes)| *bytes == config.segment_bytes) {
        check_gaps(io, config, &files, verified).await?;
    }
    for copies in files.chunk_by(|one, other| one.0 == other.0).filter(|copies| copies.len() > 1) {
        let mut ranked = Vec::new();
        for (_, path, bytes) in copies {
            ranked.push((contents(io, path, *bytes).await?, *bytes, path));
        }
        ranked.sort();
        let (_, _, kept) = ranked.pop().expect("there are several");
        for (contents, _, path) in ranked.into_iter().rev() {
            if contents == Contents::Records {
                let what = format!(
                    "this segment also exists as {}, and both have records; move the wrong copy out of its directory",
                    path.display()
                );
                return Err(StoreError::Refused { path: kept.clone(), what });
            }
            let dir = path.parent().expect("it was listed");
            io.remove(path).await.map_err(|e| failed("remove", path, e))?;
            io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))?;
            verified.notes.push(format!("{}: a copy of {} without records, removed", path.display(), kept.display()));
        }
    }
    Ok(())
}

async fn check_gaps<I: Io>(
    io: &I,
    config: &StoreConfig,
    files: &[SegmentFile],
    verified: &mut Verified,
) -> Result<(), StoreError> {
    // Ignore gaps before the first segment with records: an Apache slave leaves unused segments before the offset at
    // which it joined its master.
    let mut has_records = false;
    for ((start, path, _), (next, _, _)) in files.iter().zip(files.iter().skip(1)) {
        has_records = has_records || !begins_with_zeros(io, path).await?;
        let end = start + config.segment_bytes;
        if has_records && *next > end {
            let what = format!("segments from {end} to {next} are missing{}", unused_dirs(config, files));
            verified.report_missing(&config.root, &names(config), what)?;
        }
    }
    Ok(())
}

/// Refuses a log whose newest segments are missing.
pub(super) async fn check_end<I: Io>(
    io: &I,
    config: &StoreConfig,
    segments: &Segments,
    verified: &mut Verified,
) -> Result<(), StoreError> {
    let Some(last) = segments.starts().last() else { return Ok(()) };
    let limit = segments.limit();
    let synced = checkpoint::read_or_nothing(io, &config.root).await?.logics_phy.0;
    let evidence = if synced >= limit {
        format!("the checkpoint names a record at {synced}")
    } else if !verified.recorded && is_closed(io, segments, *last).await? {
        // A full last segment suggests that the next one is missing, but a crash during a roll looks the same. So rely
        // on this only if there is no `commitLogDirs.json` to detect a missing directory.
        "the last segment is full".to_owned()
    } else {
        return Ok(());
    };
    let files = segment_files(io, &config.log_dirs, &mut Vec::new()).await?;
    let what = format!("{evidence}, but the segments from {limit} on are missing{}", unused_dirs(config, &files));
    verified.report_missing(&config.root, &names(config), what)
}

async fn is_closed<I: Io>(io: &I, segments: &Segments, start: u64) -> Result<bool, StoreError> {
    let mut cursor = Cursor::new(io.clone(), segments, start);
    while let At::Record(bytes) = cursor.look().await? {
        cursor.pass(bytes);
    }
    Ok(cursor.is_at_blank())
}

fn names(config: &StoreConfig) -> std::path::PathBuf {
    config.log_dirs.to_string().into()
}

/// Returns a suffix for an error message that names the log directories without segments.
fn unused_dirs(config: &StoreConfig, files: &[SegmentFile]) -> String {
    let dirs = &config.log_dirs;
    let unused = dirs.all().iter().filter(|dir| files.iter().all(|(_, path, _)| path.parent() != Some(dir)));
    unused.map(|dir| format!(", and {} has no segments", dir.display())).collect()
}

async fn contents<I: Io>(io: &I, path: &Path, bytes: u64) -> Result<Contents, StoreError> {
    let file = io.open(path, Open { access: Access::Read, direct: true }).await.map_err(|e| failed("open", path, e))?;
    let mut found = Contents::Zeros;
    for at in (0..bytes).step_by(READ_BYTES as usize) {
        let read = file.read_at(at, READ_BYTES as usize).await.map_err(|e| failed("read", path, e))?;
        if (read.as_ref().len() as u64) < READ_BYTES.min(bytes - at) {
            return Err(failed("read", path, std::io::ErrorKind::UnexpectedEof.into()));
        }
        found = found.max(Contents::of_piece(at, read.as_ref()));
        if found == Contents::Records {
            break;
        }
    }
    Ok(found)
}
