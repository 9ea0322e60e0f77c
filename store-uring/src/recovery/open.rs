//! Opens a store: finds the end of the commit log, repairs the derived files, and returns plain data from which any
//! core can open its part. Runs once at startup, on one executor, before the shards start. [`crate::recovery`] does the
//! work.
use crate::commit_log::known_dirs;
use crate::commit_log::replay::Replay;
use crate::derived::dispatch;
use crate::derived::index::Index;
use crate::io::Io;
use crate::recovery::Recovery;
use crate::recovery::cut::{self, CutOrder};
use crate::recovery::log_scan::{At, Cursor, Segments};
use crate::recovery::several_dirs;
use crate::state::{checkpoint, json_table};
use crate::{StoreConfig, StoreError};
use std::io::ErrorKind;
use std::path::Path;
use uringmq_proto::queue_entry::{Bounds, Entry, QueueType};
use uringmq_proto::record;
use uringmq_proto::store_files;
use uringmq_proto::types::PhyOffset;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueState {
    pub form: QueueType,
    pub topic: String,
    pub queue: u32,
    pub bounds: Bounds,
    /// The queue's last entries, if recovery rebuilt them but could not write them because the disk was full.
    pub pending: Vec<Entry>,
}

/// The result of recovery, as plain data from which each shard opens its part of the store.
#[derive(Clone, Debug)]
pub struct Opened {
    pub min: PhyOffset,
    pub end: PhyOffset,
    /// Whether the last shutdown was clean.
    pub clean: bool,
    pub queues: Vec<QueueState>,
    pub last_store_timestamp_ms: i64,
    /// Offset of the last record covered by the checkpoint on disk.
    pub covered: PhyOffset,
    /// If the disk was full, the offset from which records are missing from the key index. See [`index_again`].
    pub index_behind: Option<PhyOffset>,
    pub report: RepairReport,
}

/// A summary of recovery. It is logged, and saved as `<root>/config/repairReport.json` if anything was repaired.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct RepairReport {
    pub scanned_from: u64,
    pub scanned_bytes: u64,
    pub records: u64,
    /// The offset at which the log was truncated, if it did not end normally in zeros. `cut_why` is the reason.
    pub cut_at: Option<u64>,
    pub cut_why: Option<String>,
    /// Corrupt ranges `(from, to)` in the synced part of the log, which recovery skipped.
    pub damaged: Vec<(u64, u64)>,
    pub queue_entries_rebuilt: u64,
    pub queues_cut: u64,
    /// The truncation request that this startup carries out, if any.
    pub ordered_cut: Option<CutOrder>,
    pub notes: Vec<String>,
}

/// Maximum number of notes kept in the report. Further notes are only logged.
const NOTES_MAX: usize = 200;

impl RepairReport {
    /// Whether anything was lost, truncated or rebuilt.
    pub fn has_findings(&self) -> bool {
        self.cut_at.is_some()
            || !self.damaged.is_empty()
            || !self.notes.is_empty()
            || self.queue_entries_rebuilt > 0
            || self.queues_cut > 0
    }
    pub(crate) fn note(&mut self, text: String) {
        tracing::warn!("recovery: {text}");
        if self.notes.len() < NOTES_MAX {
            self.notes.push(text);
        } else if self.notes.len() == NOTES_MAX {
            self.notes.push("further notes appear only in the broker's log output".to_owned());
        }
    }
}

/// A progress report from a long recovery.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub at: PhyOffset,
    pub from: PhyOffset,
    pub to: PhyOffset,
    /// Scan rate since the previous report, about a second earlier; 0 in a report that precedes the scan.
    pub bytes_per_s: u64,
}

/// Creates the directories of an empty store, or recovers an existing one.
///
/// On return, all rebuilt entries are flushed, unless the disk is full. In that case they are returned with their
/// queues for a later flush, and the checkpoint does not advance. Bytes past the log's end are left for
/// [`crate::commit_log::Appender::open`] to zero.
///
/// If a truncation request ([`cut`]) is pending, the log ends at the requested offset. The caller removes the request
/// with [`cut::done`] once the appender is open and all other state that points past the new end is corrected.
///
/// # Errors
/// `Refused` for problems that need an operator (a segment of the wrong size, queues without a log, a missing
/// directory); `Io` or `File` on disk errors.
pub async fn open<I: Io>(io: I, config: &StoreConfig, progress: impl FnMut(Progress)) -> Result<Opened, StoreError> {
    open_after(io, config, &Replay::NoRing, progress).await
}

/// Like [`open`], but adds `replay` to the repair report: the outcome of [restoring](crate::commit_log::replay)
/// acknowledged records from shared memory.
pub async fn open_after<I: Io>(
    io: I,
    config: &StoreConfig,
    replay: &Replay,
    progress: impl FnMut(Progress),
) -> Result<Opened, StoreError> {
    let mut report = RepairReport::default();
    replay.note().into_iter().for_each(|note| report.note(note));
    for dir in ["consumequeue", "index", "config"] {
        make_dir(&io, &config.root.join(dir)).await?;
    }
    let dirs = &config.log_dirs;
    let mut several = known_dirs::verify(&io, &config.root, dirs).await?;
    for dir in dirs.all() {
        make_dir(&io, dir).await?;
    }
    if let Some(verified) = &mut several {
        several_dirs::check_segments(&io, config, verified).await?;
    }
    let stopped_clean = !checkpoint::is_marked_running(&io, &config.root).await?;
    let ordered = cut::read(&io, &config.root).await?;
    // With a truncation pending, nothing past the truncation point can be trusted, so recover as after a kill.
    let clean = stopped_clean && ordered.is_none();
    let mut notes = Vec::new();
    let segments = Segments::list(&io, config, clean, &mut notes).await?;
    if let Some(mut verified) = several {
        several_dirs::check_end(&io, config, &segments, &mut verified).await?;
        notes.splice(..0, verified.notes);
    }
    for note in notes {
        report.note(note);
    }
    if let Some(order) = ordered {
        if stopped_clean {
            checkpoint::mark_running(&io, &config.root).await?;
        }
        match cut::fits(&io, &segments, &order).await? {
            Ok(()) => report.ordered_cut = Some(order),
            Err(why) => {
                report.note(format!("the request to truncate the log at {} is dropped: {why}", order.at));
                cut::done(&io, &config.root).await?;
            }
        }
    }
    let recovery = Recovery::new(io.clone(), config, &segments, clean, report);
    let opened = recovery.run(progress).await?;
    tracing::info!(
        min = opened.min.0,
        end = opened.end.0,
        clean,
        queues = opened.queues.len(),
        scanned_from = opened.report.scanned_from,
        scanned_bytes = opened.report.scanned_bytes,
        records = opened.report.records,
        rebuilt = opened.report.queue_entries_rebuilt,
        "store opened"
    );
    if opened.report.has_findings() {
        keep_report(&io, config, &opened).await;
    }
    Ok(opened)
}

/// Adds the keys of the records from `opened.index_behind` onward to `index`, which was opened after recovery. They
/// stay in memory until the next flush.
pub async fn index_again<I: Io>(
    io: &I,
    config: &StoreConfig,
    opened: &Opened,
    index: &Index<I>,
) -> Result<(), StoreError> {
    let Some(from) = opened.index_behind else { return Ok(()) };
    let segments = Segments::recovered(io, config, opened.min.0..opened.end.0).await?;
    let (_, known) = index.last();
    let mut cursor = Cursor::new(io.clone(), &segments, from.0);
    while cursor.at() < opened.end.0 {
        match cursor.look().await? {
            At::Record(bytes) => {
                let at = PhyOffset(cursor.at());
                let record = cursor.record();
                let d = dispatch::of_record(&record, at, &config.delay_levels_ms);
                if at > known || known == PhyOffset(0) {
                    record::index_key_hashes(d.topic, d.properties, d.sys_flag, |hash| {
                        index.put(hash, at, d.store_timestamp_ms);
                    });
                }
                cursor.pass(bytes);
            }
            At::Bad(_) if cursor.find_next().await? => {}
            At::Bad(_) | At::End => break,
        }
    }
    Ok(())
}

/// Saves the repair report. A failure does not abort startup, because the same information has been logged.
async fn keep_report<I: Io>(io: &I, config: &StoreConfig, opened: &Opened) {
    #[derive(serde::Serialize)]
    struct Kept<'a> {
        at_ms: i64,
        clean_stop: bool,
        log_min: u64,
        log_end: u64,
        #[serde(flatten)]
        report: &'a RepairReport,
    }
    let kept = Kept {
        at_ms: io.now_ms(),
        clean_stop: opened.clean,
        log_min: opened.min.0,
        log_end: opened.end.0,
        report: &opened.report,
    };
    let text = serde_json::to_vec_pretty(&kept).expect("numbers and strings");
    let path = store_files::REPAIR_REPORT.path(&config.root);
    if let Err(e) = json_table::save_without_checksum(io, &path, &text).await {
        tracing::warn!(error = %e, "failed to save the repair report");
    }
}

/// Creates a directory and its missing parents, and syncs the new directory entries.
async fn make_dir<I: Io>(io: &I, dir: &Path) -> Result<(), StoreError> {
    let failed = |op, dir: &Path, source| StoreError::File { op, path: dir.to_owned(), source };
    let mut missing = Vec::new();
    for dir in dir.ancestors().filter(|d| !d.as_os_str().is_empty()) {
        match io.metadata(dir).await {
            Ok(_) => break,
            Err(e) if e.kind() == ErrorKind::NotFound => missing.push(dir),
            Err(e) => return Err(failed("stat", dir, e)),
        }
    }
    if !missing.is_empty() {
        io.create_dir(dir).await.map_err(|e| failed("create", dir, e))?;
    }
    for dir in missing.into_iter().rev() {
        let parent = dir.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
        io.sync_dir(parent).await.map_err(|e| failed("sync", parent, e))?;
    }
    Ok(())
}
