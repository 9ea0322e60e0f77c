//! A request to truncate the commit log (a *cut order*), recorded while the broker runs and carried out at the next
//! start. Everything after the truncation point is removed from the log, queues, index and checkpoint as if it had
//! never been stored.
//!
//! When a start finds the order, recovery ends the log at that point ([`crate::recovery::open`]),
//! [`crate::commit_log::Appender::open`] zeroes the rest, and [`done`] removes the order. Until it is removed, every
//! start repeats these steps, so a crash at any point is safe.
//!
//! The order is stored in `<root>/config/cutOrder.json`. It has no backup, because a backup could restore an order that
//! was already carried out.
use crate::commit_log::log_reader::LogReader;
use crate::io::{Access, File, Io, Open, write_all};
use crate::recovery::log_scan::{At, Cursor, Segments};
use crate::state::json_table;
use crate::{StoreError, file_failed as failed};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

/// Bytes of the log copied per read.
const PIECE_BYTES: usize = 1 << 20;

/// A persisted request to truncate the commit log. All positions are commit log offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CutOrder {
    /// Offset of the last record to keep. That record ends at `at`, the log's new end.
    pub last: u64,
    pub at: u64,
    /// The log's end when the request was made. `records` is the number of intact records to be removed.
    pub end: u64,
    pub records: u64,
    /// CRC-32 of the first intact record to be removed, if any. A different record at that position means that the
    /// request is stale.
    pub first_crc: Option<u32>,
    /// The reason for the truncation, for the broker's log output and the repair report.
    pub why: String,
    /// Path of the file that preserves the removed bytes.
    pub kept: Option<String>,
}

fn path(root: &Path) -> PathBuf {
    store_files::CUT_ORDER.path(root)
}

/// Durably saves a truncation request, which the next startup carries out.
pub async fn order<I: Io>(io: &I, root: &Path, order: &CutOrder) -> Result<(), StoreError> {
    json_table::save_without_backup(io, &path(root), &serde_json::to_vec_pretty(order).expect("numbers and strings"))
        .await
}

/// Returns the CRC-32 of a whole encoded record, as stored in `CutOrder::first_crc`.
pub fn crc_of(record: &[u8]) -> u32 {
    crc32fast::hash(record)
}

/// Durably copies the log range `at..end` to `<root>/cut/<at>-<end>`, and returns that path.
pub async fn keep<I: Io>(io: &I, root: &Path, reader: &LogReader<I>, at: u64, end: u64) -> Result<PathBuf, StoreError> {
    let dir = store_files::CUT.path(root);
    io.create_dir(&dir).await.map_err(|e| failed("create", &dir, e))?;
    let path = dir.join(format!("{at:020}-{end:020}"));
    let file = io.open(&path, Open { access: Access::Create, direct: false }).await;
    let file = file.map_err(|e| failed("open", &path, e))?;
    let mut from = at;
    while from < end {
        let bytes = reader.read_range(PhyOffset(from), PIECE_BYTES, PhyOffset(end)).await?;
        let mut buf = file.buffer(bytes.len());
        buf.as_mut().copy_from_slice(&bytes);
        write_all(&file, from - at, buf).await.0.map_err(|e| failed("write", &path, e))?;
        from += bytes.len() as u64;
    }
    file.sync().await.map_err(|e| failed("sync", &path, e))?;
    for dir in [dir.as_path(), root] {
        io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))?;
    }
    Ok(path)
}

/// Returns the pending truncation request, if any. An unparsable request fails with `Refused`, because the truncation
/// may be half done.
pub async fn read<I: Io>(io: &I, root: &Path) -> Result<Option<CutOrder>, StoreError> {
    let path = path(root);
    let file = match io.open(&path, Open { access: Access::Read, direct: false }).await {
        Ok(file) => file,
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(failed("open", &path, e)),
    };
    let bytes = file.len().await.map_err(|e| failed("stat", &path, e))?;
    let text = file.read_at(0, bytes as usize).await.map_err(|e| failed("read", &path, e))?;
    match serde_json::from_slice(text.as_ref()) {
        Ok(order) => Ok(Some(order)),
        Err(e) => {
            let what =
                format!("failed to parse the log truncation request: {e}; remove the file to keep the log as it is");
            Err(StoreError::Refused { path, what })
        }
    }
}

/// Deletes the truncation request once it is completed or abandoned. Succeeds if there is none.
pub async fn done<I: Io>(io: &I, root: &Path) -> Result<(), StoreError> {
    let path = path(root);
    let dir = root.join("config");
    match io.remove(&path).await {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
        removed => removed.map_err(|e| failed("remove", &path, e))?,
    }
    io.sync_dir(&dir).await.map_err(|e| failed("sync", &dir, e))
}

/// Checks that the request still matches the log: a record ends at the truncation point, and the record after it, if
/// any, is the one meant to be removed. The inner error describes a mismatch.
pub(crate) async fn fits<I: Io>(
    io: &I,
    segments: &Segments,
    order: &CutOrder,
) -> Result<Result<(), String>, StoreError> {
    if order.last < segments.min() || order.at > segments.limit() {
        return Ok(Err(format!("the log now spans {}..{}", segments.min(), segments.limit())));
    }
    let mut cursor = Cursor::new(io.clone(), segments, order.last);
    let last_matches = match cursor.look().await? {
        At::Record(bytes) if cursor.at() == order.last => order.last + bytes as u64 == order.at,
        _ => false,
    };
    if !last_matches {
        return Ok(Err(format!("no record at {} ends at the truncation point", order.last)));
    }
    cursor.seek(order.at);
    match cursor.look().await? {
        At::Record(_) if order.first_crc.is_some_and(|crc| crc != crc_of(cursor.bytes())) => {
            Ok(Err(format!("a different record is now at {}", cursor.at())))
        }
        _ => Ok(Ok(())),
    }
}
