//! Finds the end of the commit log and makes the consume queues, key index and checkpoint consistent with it. Recovery
//! is bounded: it trusts what the checkpoint records as synced, and rebuilds the rest from the log.
//!
//! 1. Choose the start. After an unclean shutdown this is the checkpoint's last synced record (L); otherwise it is the
//!    newest known record. Queue entries for records below L are trusted; the others are truncated and rebuilt. A queue
//!    with damaged files, or an index that lost a file, moves the start back to the end of its intact part.
//! 2. Scan the log record by record; [`Recovery::dispatch_record`] has the rules for each entry. If the scan meets a
//!    queue offset whose missing predecessors lie before the start, it is repeated from that earlier position.
//! 3. Zeros or undecodable bytes end the log. Below L they count as damage instead, and are skipped if intact records
//!    follow.
//! 4. Flush and sync everything, then write the checkpoint. Before any change that the checkpoint on disk would not
//!    cover, recovery writes a lower checkpoint and marks the store as running. A crash during recovery therefore only
//!    makes the next start repeat the work.
pub mod cut;
mod finish;
mod kept_ends;
pub(crate) mod log_scan;
mod long_scan;
mod lost_queues;
pub mod on_disk;
pub mod open;
pub(crate) mod queue_scan;
mod rebuild;
pub mod refill;
mod renumbered;
pub mod rocksdb;
mod several_dirs;

use crate::derived::consume_queue::ConsumeQueue;
use crate::derived::dispatch;
use crate::derived::index::{Index, IndexDamage};
use crate::io::Io;
use crate::io::seeded::{Bug, bug};
use crate::recovery::log_scan::{At, Cursor, Segments};
use crate::recovery::long_scan::{Ends, Reporter, Scan};
use crate::recovery::lost_queues::recreated::FirstRecords;
use crate::recovery::open::{Opened, Progress, RepairReport};
use crate::recovery::queue_scan::{QueueFound, Trust};
use crate::state::checkpoint::{self, Checkpoint};
use crate::state::deleted_topics::{self, Deleted};
use crate::{StoreConfig, StoreError};
use hashbrown::HashMap;
use uringmq_proto::queue_entry::{Bounds, Entry, QueueType};
use uringmq_proto::types::PhyOffset;

/// Log bytes scanned between flushes of rebuilt entries.
const FLUSH_EVERY_BYTES: u64 = 32 << 20;
/// Queues flushed between checks for a due progress report. Their files are closed before the next group is flushed.
const QUEUES_PER_FLUSH: usize = 500;
/// Interval between progress reports during a long recovery.
const REPORT_EVERY_MS: i64 = 1000;

pub(crate) struct Recovery<'a, I: Io> {
    io: I,
    config: &'a StoreConfig,
    segments: &'a Segments,
    /// Whether the broker last stopped cleanly, with everything synced.
    clean: bool,
    report: RepairReport,
    queues: Vec<Queue<I>>,
    /// Maps a topic and queue id to an index into `queues`.
    by_name: HashMap<String, HashMap<u32, usize>>,
    index: Option<Index<I>>,
    /// Records below this commit log offset are already in the key index; it advances during the scan.
    index_from: u64,
    /// The commit log offset at which reindexing began.
    keys_from: u64,
    /// The log offset from which the key index lacks items that the inventory lists.
    index_lacks_from: Option<PhyOffset>,
    /// The checkpoint as it is on the disk.
    checkpoint: Checkpoint,
    /// The log offset at which each topic was deleted. Its records before that get no entries.
    deleted: Deleted,
    /// Commit log offset at which the current scan started.
    walk_from: u64,
    /// The scan that the damage found so far needs. It moves before `walk_from` if a scan finds gaps in a queue.
    next_scan: Scan,
    listing: Listing,
    /// Searched for once a queue seems to lack entries.
    first_records: Option<FirstRecords>,
    /// The log offset and the store time of the last scanned record.
    last_record: Option<(u64, i64)>,
    reported_ms: i64,
    /// Whether the disk is full. Rebuilt entries then stay in memory and are handed to the shards that own the queues.
    full: bool,
    has_kept_ends: bool,
    /// Whether recovery has synced the log, which a killed process may have left unsynced.
    log_synced: bool,
}

/// How well the inventory describes the consume queues.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listing {
    /// It lists every queue that had an entry at the checkpoint.
    Complete,
    /// The checkpoint or the log has changed since it was saved.
    Outdated,
    Missing,
}

struct Queue<I: Io> {
    found: QueueFound,
    /// The consume queue, opened when recovery first modifies it.
    open: Option<ConsumeQueue<I>>,
    bounds: Bounds,
    /// The queue offset just after the last message.
    max: u64,
    /// The log offset in the last trusted entry, if there is one. The scan skips the queue's records up to there.
    last_phy: Option<u64>,
    /// Whether the scan found queue offsets missing from this queue. Its records are then skipped until the log is
    /// rescanned from an earlier position.
    waiting: bool,
    /// Scanned entries, with their queue offsets, that lie below the queue's end. They are held back until the next
    /// record shows whether the topic was recreated or the offset is a duplicate.
    renumbered: Vec<(u64, Entry)>,
    /// Rebuilt entries that could not be written because the disk was full.
    pending: Vec<Entry>,
}

impl<I: Io> Queue<I> {
    /// Whether all of the queue's records have expired, so its end offset is known only from its damaged files.
    fn is_fully_expired(&self) -> bool {
        self.max < self.found.expired_to && self.open.is_none()
    }
}

/// Commit log offsets that guide recovery. The scan starts at `at`. Queue entries for records below `trust_below` are
/// trusted. An invalid record below `synced_to` (0 if unknown) is corruption of synced data rather than the end of the
/// log.
#[derive(Clone, Copy, Debug)]
struct Start {
    at: u64,
    trust_below: u64,
    synced_to: u64,
}

impl<'a, I: Io> Recovery<'a, I> {
    pub(crate) fn new(
        io: I,
        config: &'a StoreConfig,
        segments: &'a Segments,
        clean: bool,
        report: RepairReport,
    ) -> Self {
        Recovery {
            io,
            config,
            segments,
            clean,
            report,
            queues: Vec::new(),
            by_name: HashMap::new(),
            index: None,
            index_from: 0,
            keys_from: 0,
            index_lacks_from: None,
            checkpoint: Checkpoint::default(),
            deleted: Deleted::default(),
            walk_from: 0,
            next_scan: Scan::default(),
            listing: Listing::Missing,
            first_records: None,
            last_record: None,
            reported_ms: 0,
            full: false,
            has_kept_ends: false,
            log_synced: false,
        }
    }

    pub(crate) async fn run(mut self, mut progress: impl FnMut(Progress)) -> Result<Opened, StoreError> {
        self.reported_ms = self.io.now_ms();
        self.checkpoint = checkpoint::read_or_nothing(&self.io, &self.config.root).await?;
        self.deleted = deleted_topics::read(&self.io, &self.config.root).await?;
        self.lower_to_cut().await?;
        let start = self.choose_start().await?;
        self.scan_queues(&start).await?;
        if self.segments.is_empty() {
            return self.without_log();
        }
        self.load_kept_ends().await?;
        self.compare_queue_ends().await?;
        let start = self.refine_start(start).await?;
        self.next_scan = Scan { from: start.at, cause: self.cause_of(&start).to_owned() };
        self.include_damaged_queues(&mut progress).await?;
        self.open_index(&start).await?;
        // A scan that finds a gap in a queue asks for another from an earlier offset. That ends at the log's start.
        let end = loop {
            self.walk_from = self.next_scan.from;
            self.lower_checkpoint(self.walk_from, start.synced_to).await?;
            self.cut_index().await?;
            let end = self.walk(self.walk_from, start.synced_to, &mut progress).await?;
            if self.next_scan.from == self.walk_from {
                break end;
            }
            self.queues.iter_mut().for_each(|q| q.waiting = false);
        };
        self.finish(end).await
    }

    fn cause_of(&self, start: &Start) -> &'static str {
        if self.was_interrupted() {
            "a rebuild was ordered or interrupted"
        } else if start.at > 0 && start.at == self.checkpoint.logics_phy.0 {
            "these records were written after the last checkpoint"
        } else {
            "the checkpoint is missing, or points to no record"
        }
    }

    /// Reports damage, and makes the next scan begin at `from` or earlier.
    fn scan_from(&mut self, from: u64, cause: String) {
        self.report.note(cause.clone());
        if from < self.next_scan.from {
            self.next_scan = Scan { from, cause };
        }
    }

    /// Finishes recovery of a store without log segments. Fails if any consume queue has entries.
    fn without_log(self) -> Result<Opened, StoreError> {
        if let Some(queue) = self.queues.iter().find(|q| q.last_phy.is_some()) {
            let what = format!(
                "no commit log segments found, but {} has entries; set storePathCommitLog to the log's directory, or \
                 remove consumequeue, batchconsumequeue, index and checkpoint to start with an empty store",
                queue.found.name()
            );
            return Err(StoreError::Refused { path: self.config.log_dirs.to_string().into(), what });
        }
        Ok(self.opened(0))
    }

    /// If a truncation is pending, lowers the checkpoint so that it does not point into the removed range.
    async fn lower_to_cut(&mut self) -> Result<(), StoreError> {
        let Some(cut) = &self.report.ordered_cut else { return Ok(()) };
        let last = PhyOffset(cut.last);
        let before = self.checkpoint;
        let checkpoint = &mut self.checkpoint;
        if checkpoint.logics_phy > last {
            (checkpoint.logics_phy, checkpoint.logics_ms) = (last, 0);
        }
        checkpoint.lowered_from = checkpoint.lowered_from.min(last);
        checkpoint.confirm_phy = checkpoint.confirm_phy.min(cut.at);
        if *checkpoint != before {
            checkpoint::write(&self.io, &self.config.root, checkpoint).await?;
        }
        Ok(())
    }

    fn ordered_end(&self) -> Option<u64> {
        self.report.ordered_cut.as_ref().map(|cut| cut.at)
    }

    async fn choose_start(&mut self) -> Result<Start, StoreError> {
        let known = self.checkpoint.logics_phy.0;
        let min = self.segments.min();
        let mut cursor = Cursor::new(self.io.clone(), self.segments, min);
        if known > 0 && known >= min && known < self.segments.limit() {
            cursor.seek(known);
            if matches!(cursor.look().await?, At::Record(_)) && cursor.at() == known {
                let trust_all = self.clean || bug(Bug::EntriesTrustedAfterCrash);
                let trust_below = if trust_all { u64::MAX } else { known };
                return Ok(Start { at: known, trust_below, synced_to: known + 1 });
            }
            self.report.note(format!("no record at checkpoint offset {known}; scanning its segment from the start"));
        }
        if self.clean && known == 0 {
            // The checkpoint has no offset. Start at the log's beginning for now; `refine_start` then moves the start
            // to the newest record in any consume queue.
            return Ok(Start { at: min, trust_below: u64::MAX, synced_to: 0 });
        }
        let at = self.segment_to_start_at(&mut cursor, known).await?;
        let synced_to = if known > 0 { known + 1 } else { 0 };
        Ok(Start { at, trust_below: if self.clean { u64::MAX } else { at }, synced_to })
    }

    /// Returns the start of the newest segment whose first record is known to be synced, or else of the oldest segment.
    /// Uses the checkpoint offset `known`, or the checkpoint time if that is 0. The time comparison is strict, because
    /// a record in the same millisecond may be unsynced.
    async fn segment_to_start_at(&self, cursor: &mut Cursor<'_, I>, known: u64) -> Result<u64, StoreError> {
        let last = self.report.ordered_cut.as_ref().map_or(u64::MAX, |cut| cut.last);
        for start in self.segments.starts().iter().rev().filter(|start| **start <= last) {
            cursor.seek(*start);
            if !matches!(cursor.look().await?, At::Record(_)) || cursor.at() != *start {
                continue;
            }
            let stored_ms = cursor.record().store_timestamp_ms;
            let below =
                if known > 0 { *start <= known } else { stored_ms > 0 && stored_ms < self.checkpoint.logics_ms };
            if below {
                return Ok(*start);
            }
        }
        Ok(self.segments.min())
    }

    async fn scan_queues(&mut self, start: &Start) -> Result<(), StoreError> {
        let trust = Trust { below: start.trust_below, log_min: self.segments.min() };
        let mut notes = Vec::new();
        let mut all = Vec::new();
        for form in QueueType::ALL {
            let kind = (form, self.config.file_bytes_of(form));
            all.extend(queue_scan::scan(&self.io, &self.config.root, kind, trust, &mut notes).await?);
        }
        for note in notes {
            self.report.note(note);
        }
        for mut found in all {
            if found.form != self.form_of(&found.topic, found.form == QueueType::Batch) {
                self.drop_foreign(found).await?;
                continue;
            }
            if self.is_left_by_deletion(&found) {
                let QueueFound { form, topic, queue, damage, bad_files, .. } = found;
                found = QueueFound { form, topic, queue, damage, bad_files, tail: true, ..QueueFound::default() };
            }
            self.add_queue(found);
        }
        Ok(())
    }

    /// Whether these queue files are left over from an interrupted topic deletion, meaning that their last entry
    /// predates the deletion.
    ///
    /// Files without a valid entry may belong to a recreated topic, and their names may be the only trace of its queue
    /// offset. They count as left over only if the log still has every record since the deletion.
    fn is_left_by_deletion(&self, found: &QueueFound) -> bool {
        let before = |below: &u64| found.last_phy.map_or(*below > self.segments.min(), |last| last < *below);
        self.deleted.get(&found.topic).is_some_and(before)
    }

    /// Returns a topic's configured queue type. For a topic that no longer exists, returns the type found on disk.
    fn form_of(&self, topic: &str, found_batch: bool) -> QueueType {
        match self.config.topic_forms.get(topic) {
            Some(form) => *form,
            None if found_batch => QueueType::Batch,
            None => QueueType::Plain,
        }
    }

    /// Deletes queue files whose type differs from the topic's `queue.type`, and schedules a rebuild from the log. They
    /// belong to an earlier topic with the same name.
    async fn drop_foreign(&mut self, found: QueueFound) -> Result<(), StoreError> {
        self.report
            .note(format!("{}: does not match the topic's queue.type; rebuilding it with that type", found.name()));
        let io = self.io.clone();
        let files = self.config.queue(io, found.form, &found.topic, found.queue, Bounds::default(), &[]);
        files.destroy().await?;
        let form = if found.form == QueueType::Plain { QueueType::Batch } else { QueueType::Plain };
        if self.index_of(&found.topic, found.queue).is_none() {
            let QueueFound { topic, queue, .. } = found;
            let damage = Some("its files had the wrong queue.type");
            self.add_queue(QueueFound { form, topic, queue, damage, ..QueueFound::default() });
        }
        Ok(())
    }

    /// Returns the position of a queue in `queues`.
    fn index_of(&self, topic: &str, queue: u32) -> Option<usize> {
        self.by_name.get(topic)?.get(&queue).copied()
    }

    fn add_queue(&mut self, found: QueueFound) -> usize {
        let at = self.queues.len();
        self.by_name.entry(found.topic.clone()).or_default().insert(found.queue, at);
        let (bounds, last_phy) = (found.bounds, found.last_phy);
        self.queues.push(Queue {
            found,
            open: None,
            bounds,
            max: bounds.max.0,
            last_phy,
            waiting: false,
            renumbered: Vec::new(),
            pending: Vec::new(),
        });
        at
    }

    /// After a clean shutdown, treats the newest record in any consume queue as synced. Also starts the scan there if
    /// the checkpoint has no offset.
    async fn refine_start(&mut self, start: Start) -> Result<Start, StoreError> {
        if !self.clean {
            return Ok(start);
        }
        let Some(newest) = self.queues.iter().filter_map(|q| q.last_phy).max() else {
            return Ok(Start { at: if self.queues.is_empty() { self.segments.min() } else { start.at }, ..start });
        };
        let synced_to = start.synced_to.max(newest + 1);
        if self.checkpoint.logics_phy.0 > 0 || self.was_interrupted() {
            return Ok(Start { synced_to, ..start });
        }
        let mut cursor = Cursor::new(self.io.clone(), self.segments, newest);
        let is_record = newest >= self.segments.min()
            && newest < self.segments.limit()
            && matches!(cursor.look().await?, At::Record(_))
            && cursor.at() == newest;
        let at = if is_record { newest } else { self.segment_to_start_at(&mut cursor, newest).await? };
        Ok(Start { at, synced_to, ..start })
    }

    async fn open_index(&mut self, start: &Start) -> Result<(), StoreError> {
        if !self.config.index_enabled {
            return Ok(());
        }
        let (index, IndexDamage { replay_from, notes }) = Index::open_checked(self.io.clone(), self.config).await?;
        for note in notes {
            self.report.note(note);
        }
        self.index = Some(index);
        self.index_from = start.at;
        let replay_from = replay_from.into_iter().chain(self.index_lacks_from).min();
        let Some(PhyOffset(lost_from)) = replay_from else { return Ok(()) };
        let lost_from = lost_from.max(self.segments.min());
        if lost_from < self.index_from {
            self.scan_from(lost_from, format!("index: rebuilding from log offset {lost_from}"));
            self.index_from = lost_from;
        }
        Ok(())
    }

    async fn cut_index(&mut self) -> Result<(), StoreError> {
        match &self.index {
            // Truncate the index only before the first log scan. Doing so before a rescan would only cause the same
            // records to be indexed again.
            Some(index) if self.report.records == 0 => {
                self.keys_from = self.index_from;
                index.cut(PhyOffset(self.index_from)).await
            }
            _ => Ok(()),
        }
    }

    /// Lowers the checkpoint if needed, so that after a crash the next recovery scans from `from` or earlier and still
    /// knows that the log was synced below `synced_to`.
    async fn lower_checkpoint(&mut self, from: u64, synced_to: u64) -> Result<(), StoreError> {
        let root = &self.config.root;
        let lower = from < self.checkpoint.logics_phy.0
            || (self.checkpoint.logics_phy.0 == 0 && self.time_start_may_exceed(from));
        if lower {
            let known = self.checkpoint.logics_phy.0.max(synced_to.saturating_sub(1));
            self.checkpoint.lowered_from = self.checkpoint.lowered_from.max(PhyOffset(known));
            self.checkpoint.logics_phy = PhyOffset(from);
            self.checkpoint.logics_ms = 0;
            checkpoint::write(&self.io, root, &self.checkpoint).await?;
        }
        if self.clean && (lower || self.was_interrupted()) {
            checkpoint::mark_running(&self.io, root).await?;
        }
        Ok(())
    }

    /// Whether an unfinished recovery moved the checkpoint back. This can be true even without an `abort` file, because
    /// recovery creates that file only afterwards.
    fn was_interrupted(&self) -> bool {
        self.checkpoint.logics_phy < self.checkpoint.lowered_from
    }

    /// Whether a later recovery might start scanning after log offset `from`, if it chose its start by the checkpoint's
    /// timestamp. It does that when the checkpoint has no offset.
    fn time_start_may_exceed(&self, from: u64) -> bool {
        self.checkpoint.logics_ms > 0 && from < self.segments.limit()
    }

    /// Scans the log from `from`, dispatching each record, and returns the log's end offset. Corruption below the
    /// synced offset `synced_to` is skipped.
    async fn walk(
        &mut self,
        from: u64,
        synced_to: u64,
        progress: &mut impl FnMut(Progress),
    ) -> Result<u64, StoreError> {
        let segments = self.segments;
        let mut cursor = Cursor::new(self.io.clone(), segments, from);
        let mut flushed = from;
        let ends = Ends { at_least: synced_to.max(self.checkpoint.lowered_from.0), at_most: segments.limit() };
        let mut reporter = Reporter::begin(&self.io, self.next_scan.clone(), ends, progress);
        self.report.scanned_from = from;
        self.report.records = 0;
        self.report.damaged.clear();
        (self.report.cut_at, self.report.cut_why) = (None, None);
        loop {
            if let Some(end) = self.ordered_end().filter(|end| cursor.at() >= *end) {
                cursor.seek(end);
                self.report_ordered_cut();
                break;
            }
            let bytes = match cursor.look().await? {
                At::Record(_)
                    if !self.clean && cursor.at() >= synced_to && cursor.is_torn() && !bug(Bug::TornRecordKept) =>
                {
                    self.cut_log(cursor.at(), "its last sectors are missing");
                    break;
                }
                At::Record(bytes) => bytes,
                found @ (At::End | At::Bad(_)) => {
                    let what = if let At::Bad(what) = found { what } else { "nothing is written here" };
                    let bad = cursor.at();
                    if self.is_damage(bad, synced_to, &mut cursor).await? {
                        let to = cursor.at();
                        self.report.note(format!(
                            "log {bad}..{to}: {what}; skipped the damaged range and kept the records around it"
                        ));
                        self.report.damaged.push((bad, to));
                        continue;
                    }
                    cursor.seek(bad);
                    if found != At::End {
                        self.cut_log(bad, what);
                    }
                    break;
                }
            };
            let at = cursor.at();
            let record = cursor.record();
            let d = dispatch::of_record(&record, PhyOffset(at), &self.config.delay_levels_ms);
            self.dispatch_record(d).await?;
            if self.config.light_queues && !bug(Bug::LightQueuesForgotten) {
                let mut lights = Vec::new();
                dispatch::for_each_light_queue(&d, |light| lights.push(light));
                for light in lights {
                    self.dispatch_record(light).await?;
                }
            }
            self.last_record = Some((at, record.store_timestamp_ms));
            self.report.records += 1;
            cursor.pass(bytes);
            if at - flushed >= FLUSH_EVERY_BYTES {
                flushed = at;
                self.flush().await?;
            }
            reporter.reached(at);
        }
        self.report.scanned_bytes = cursor.at() - from;
        self.settle_renumbered().await?;
        Ok(cursor.at())
    }

    /// Whether the invalid bytes at `bad` are corruption to skip: they were synced, and an intact record follows. If
    /// so, the cursor is left at that record.
    async fn is_damage(&self, bad: u64, synced_to: u64, cursor: &mut Cursor<'_, I>) -> Result<bool, StoreError> {
        let synced = bad < synced_to || bad <= self.checkpoint.lowered_from.0 && self.checkpoint.lowered_from.0 > 0;
        Ok(synced && !bug(Bug::DamageEndsLog) && cursor.find_next().await?)
    }

    /// Whether a report on the writing of queues is due. If so, restarts the interval.
    fn progress_due(&mut self) -> bool {
        let now_ms = self.io.now_ms();
        let is_due = now_ms - self.reported_ms >= REPORT_EVERY_MS;
        if is_due {
            self.reported_ms = now_ms;
        }
        is_due
    }

    fn report_ordered_cut(&mut self) {
        let Some(cut) = self.report.ordered_cut.clone() else { return };
        let kept = cut.kept.as_ref().map_or(String::new(), |kept| format!(", kept in {kept}"));
        let (bytes, records) = (cut.end - cut.at, cut.records);
        self.cut_log(cut.at, &format!("{}; {bytes} bytes with {records} intact records were removed{kept}", cut.why));
    }

    fn cut_log(&mut self, at: u64, what: &str) {
        self.report.note(format!("log cut at {at}: {what}"));
        self.report.cut_at = Some(at);
        self.report.cut_why = Some(what.to_owned());
    }
}
