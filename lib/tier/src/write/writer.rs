//! The master's task: claims the tier, uploads rounds, and commits.
//!
//! A *round* is the next range of the commit log. Its records are sorted into objects, the *packs*. Several rounds
//! upload concurrently, but they are committed to the manifest in order, and only then count as part of the tier. Only
//! the master that has committed the latest *claim* may commit (`claim.rs`).
//!
//! [`Writer::step`] lists the work of one iteration. The sibling modules add the methods for all but the rounds.
use super::expiry::SpanTimes;
use super::garbage::Garbage;
use super::jobs::Jobs;
use super::snapshots::Snapshots;
use super::{packing, summarize};
use crate::error::{Result, TierError, blocking};
use crate::format::object::{Namer, ObjectWriter};
use crate::heartbeat::Activity;
use crate::host::{Host, Progress, Retention};
use crate::log_files::LogBuffer;
use crate::manifest::change::{Change, Round};
use crate::manifest::state::{Claim, State};
use crate::replica::Replica;
use crate::verify::patrol::Patrols;
use futures_util::future::{BoxFuture, try_join_all};
use hashbrown::HashMap;
use object_store::PutPayload;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tracing::warn;

/// The pause after a step that had nothing to do, and after one that failed.
const TICK: Duration = Duration::from_millis(200);
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// After this long without a round, the memory for rounds is freed, so that an idle broker holds none.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// The maximum number of rounds that are uploaded concurrently. A single stream to S3 is slower than a broker can write
/// its commit log.
const UPLOADS_MAX: usize = 4;
/// An operator's command or a step of a rewrite, which runs with exclusive access to the writer.
pub(crate) type Command = Box<dyn for<'w> FnOnce(&'w mut Writer) -> BoxFuture<'w, ()> + Send>;

/// A round that is not committed yet. It outlasts failures, so that its packs are stored only once. Dropping it cancels
/// the uploads.
pub(crate) struct Upload {
    round: Round,
    retentions: HashMap<Arc<str>, Retention>,
    /// The last object id that was allocated before the round's packs.
    pub named_from: Namer,
    bytes: usize,
    /// The bytes of the packs, until all of them are in the bucket.
    payloads: Vec<PutPayload>,
    upload: JoinSet<Result<()>>,
}

impl Upload {
    fn start(&mut self, replica: Arc<Replica>) {
        let names = Vec::from_iter(self.round.packs.iter().map(|(pack, _)| pack.object.id.name()));
        let payloads = self.payloads.clone();
        self.upload.spawn(async move {
            let puts = names.iter().zip(payloads).map(|(name, payload)| replica.bucket().put(name, payload));
            try_join_all(Vec::from_iter(puts)).await.map(drop)
        });
    }

    /// Waits until the packs are in the bucket. Tries again if the last call failed.
    async fn complete(&mut self, replica: &Arc<Replica>) -> Result<()> {
        if self.upload.is_empty() {
            self.start(replica.clone());
        }
        self.upload.join_next().await.and_then(std::result::Result::ok).ok_or(TierError::Stopping)??;
        self.payloads.clear();
        Ok(())
    }
}

/// The time at which a periodic job last ran; `None` makes the job due immediately.
#[derive(Default)]
pub(crate) struct LastRun(Option<Instant>);

impl LastRun {
    pub(crate) fn has_passed(&self, period: Duration) -> bool {
        self.0.is_none_or(|last| last.elapsed() >= period)
    }

    pub(crate) fn restart(&mut self) {
        self.0 = Some(Instant::now());
    }
}

pub(crate) struct Writer {
    /// The bucket, the commit log's files, and this broker's copy of the manifest.
    pub replica: Arc<Replica>,
    /// The broker.
    pub host: Arc<dyn Host>,
    /// Whether this writer has the claim, and its last step succeeded.
    pub is_leading: bool,
    /// What this writer commits to claim the tier. It has the claim while the manifest has the same `claim.writer`.
    pub claim: Claim,
    /// The bucket's activity when the last master was found to have stopped.
    pub silence: Option<Activity>,
    /// Allocates object ids. `namer.claim` is 0 until this writer has claimed the tier.
    pub namer: Namer,
    /// The newest commit whose state this writer has stored.
    pub base: u64,
    /// The rounds that are not committed yet, in log order.
    pub uploads: VecDeque<Upload>,
    /// The buffers of the last round, for the next one to reuse.
    pub memory: Option<(LogBuffer, ObjectWriter)>,
    pub snapshots: Snapshots,
    pub patrols: Patrols,
    /// The commit with which the list of lost objects was last compared.
    pub losses_compared: u64,
    /// Whether a step has failed after it uploaded objects. The next would upload some again under new names, so a
    /// commit must succeed first.
    has_stranded_objects: bool,
    /// `Progress::topics_version` at the last snapshot.
    pub topics_version: i64,
    pub last_round: LastRun,
    pub last_snapshot: LastRun,
    pub last_expiry: LastRun,
    /// The steady time at which the queues' minimums last followed their floors.
    pub followed_floors_ms: Option<i64>,
    pub span_times: SpanTimes,
    /// The last search for objects that the manifest does not refer to.
    pub last_listing: LastRun,
    pub garbage: Garbage,
    pub jobs: Jobs<Command>,
}

impl Writer {
    pub(crate) fn new(replica: Arc<Replica>, host: Arc<dyn Host>, epoch: u32, address: &str) -> Self {
        Writer {
            replica,
            host,
            is_leading: false,
            claim: Claim { writer: fastrand::u64(1..), epoch, address: address.into() },
            silence: None,
            namer: Namer::default(),
            base: 0,
            uploads: VecDeque::new(),
            memory: None,
            snapshots: Snapshots::default(),
            patrols: Patrols::default(),
            losses_compared: 0,
            has_stranded_objects: false,
            topics_version: 0,
            last_round: LastRun(Some(Instant::now())),
            last_snapshot: LastRun::default(),
            last_expiry: LastRun::default(),
            followed_floors_ms: None,
            span_times: SpanTimes::default(),
            last_listing: LastRun::default(),
            garbage: Garbage::default(),
            jobs: Jobs::default(),
        }
    }

    /// Runs until the tier is dropped. After a failure it reads the manifest again, which also reveals whether a commit
    /// with an unknown outcome succeeded.
    pub(crate) async fn run(mut self, commands: flume::Receiver<Command>) {
        loop {
            let outcome = if self.is_leading { self.guarded_step().await } else { self.lead().await.map(|()| true) };
            let pause = match &outcome {
                Err(_) => RETRY,
                Ok(has_more_work) if *has_more_work => Duration::ZERO,
                Ok(_) => TICK,
            };
            // A successful `claim_tier` does not clear the reported error, because it does not prove that uploads work
            // again.
            if (self.is_leading || outcome.is_err()) && !matches!(outcome, Err(TierError::Stopping)) {
                self.replica.set_problem(outcome.as_ref().err().cloned());
            }
            self.is_leading = outcome.is_ok();
            if self.state().claim.writer != self.claim.writer {
                self.uploads.clear();
            }
            if let Ok(Ok(command)) = tokio::time::timeout(pause, commands.recv_async()).await {
                command(&mut self).await;
            }
        }
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.replica.state()
    }

    /// Claims the tier, or resumes after a failure.
    pub(crate) async fn lead(&mut self) -> Result<()> {
        match self.claim_tier().await {
            Err(TierError::LostCommit(_)) => {
                self.repair_manifest().await?;
                self.claim_tier().await?;
            }
            outcome => outcome?,
        }
        // Keep the rounds that can still be committed. One from before a new claim may not fit the manifest, and one
        // may be committed already although the response was lost.
        let state = self.state();
        self.uploads
            .retain(|upload| upload.named_from.claim == state.claim_number && upload.round.log_end > state.log_end);
        Ok(())
    }

    /// Runs a step, unless the claim is lost. Keeps repeated failures from filling the bucket with unused objects.
    async fn guarded_step(&mut self) -> Result<bool> {
        if self.state().claim.writer != self.claim.writer {
            return Err(TierError::Conflict);
        }
        if self.has_stranded_objects {
            self.commit_timeline().await?;
        }
        let namer_before = self.namer;
        let uploaded_before = self.replica.bucket().traffic().uploaded_bytes;
        let outcome = self.step().await;
        let has_uploaded_new_objects =
            self.namer != namer_before && self.replica.bucket().traffic().uploaded_bytes > uploaded_before;
        self.has_stranded_objects = outcome.is_err() && has_uploaded_new_objects;
        outcome
    }

    /// Runs one iteration of repairs, snapshots, uploads, commits and maintenance. Returns whether the next should
    /// follow immediately.
    async fn step(&mut self) -> Result<bool> {
        let progress = self.host.progress().await?;
        self.replica.measure_lag(&progress).await?;
        self.follow_losses(&progress).await?;
        // Report a failed snapshot only after the uploads. On a full disk the tables cannot be saved, and only uploads
        // let retention free space.
        let snapshot = self.take_snapshot(&progress).await;
        let has_committed = self.upload(&progress).await?;
        let has_more_upkeep = self.maintain(&progress).await?;
        match snapshot {
            Err(error) if self.uploads.is_empty() => Err(error),
            _ => Ok(has_committed || has_more_upkeep),
        }
    }

    /// Starts the rounds that are due, and makes the next commit. Returns whether there was one.
    pub(crate) async fn upload(&mut self, progress: &Progress) -> Result<bool> {
        if self.uploads.is_empty() {
            self.skip_gap(progress).await?;
        }
        self.close_span_if(summarize::is_due(&self.state(), None)).await?;
        while self.wants_round(progress) {
            self.start_round(progress).await?;
        }
        if self.last_round.has_passed(IDLE_AFTER) {
            self.memory = None;
        }
        self.commit_next().await
    }

    /// Advances the tier's end to the start of the commit log, if the log begins later. That is normal for a new tier.
    /// Otherwise messages were deleted before their upload, and skipping them needs `tieredStoreAllowGaps`.
    async fn skip_gap(&mut self, progress: &Progress) -> Result<()> {
        let tier_end = self.state().log_end;
        let log_min = progress.log_min;
        if log_min <= tier_end {
            return Ok(());
        }
        if tier_end > 0 && !progress.allows_gaps {
            return Err(TierError::Gap { tier_end, log_min });
        }
        // A topic that was recreated within the gap must not continue its old rows.
        let state = self.state();
        let ends_rows = |(name, at): &(Arc<str>, u64)| {
            *at <= log_min
                && state.topics.get(name).is_some_and(|topic| topic.rows.values().any(|row| row.begins < *at))
        };
        let deleted = self.host.deletions().await?.into_iter().filter(ends_rows);
        let changes = deleted.map(|(name, at)| Change::Deleted(name, at)).chain([Change::Skipped(log_min)]).collect();
        self.commit(changes, Vec::new()).await?;
        if tier_end > 0 {
            warn!(
                from = tier_end,
                to = log_min,
                "the tier lacks a part of the commit log that was deleted before its upload"
            );
            self.replica.gap_bytes.fetch_add(log_min - tier_end, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Takes a snapshot shortly before a round is due, so that one commit has both. A change of the topics is backed up
    /// sooner.
    pub(crate) async fn take_snapshot(&mut self, progress: &Progress) -> Result<()> {
        let have_topics_changed = progress.topics_version != self.topics_version;
        let period = if have_topics_changed { progress.period / 6 } else { progress.period * 9 / 10 };
        if self.snapshots.pending.is_some() || !self.last_snapshot.has_passed(period) {
            return Ok(());
        }
        let snapshot = self.host.snapshot().await?;
        self.snapshots.upload(&self.replica, &*self.host, snapshot, progress.now_ms, &mut self.namer).await?;
        self.topics_version = progress.topics_version;
        self.last_snapshot.restart();
        Ok(())
    }

    /// The commit log offset at which the next round begins.
    fn next_offset(&self) -> u64 {
        self.uploads.back().map_or_else(|| self.state().log_end, |last| last.round.log_end)
    }

    /// Whether to start a round now. A round ends at or before `safe_end`, up to which no failover can change the log.
    fn wants_round(&self, progress: &Progress) -> bool {
        let start = self.next_offset();
        let round_bytes = self.replica.round_bytes;
        let bytes_in_flight: usize = self.uploads.iter().map(|upload| upload.bytes).sum();
        let has_capacity = self.uploads.len() < UPLOADS_MAX && bytes_in_flight <= round_bytes;
        let has_records = (progress.log_min..progress.safe_end).contains(&start);
        if !has_capacity || !has_records {
            return false;
        }
        let is_full = progress.safe_end - start >= round_bytes as u64;
        // A snapshot is committed only once the tier has the log up to its end.
        let snapshot_end = self.snapshots.pending.as_ref().map(|snapshot| snapshot.log_end);
        let completes_snapshot = snapshot_end.is_some_and(|end| start < end && end <= progress.safe_end);
        // Retention sets `is_urgent` when it waits for an upload. Reading it clears it, so that comes last.
        is_full
            || completes_snapshot
            || self.last_round.has_passed(progress.period)
            || self.replica.is_urgent.swap(false, Ordering::Relaxed)
    }

    async fn start_round(&mut self, progress: &Progress) -> Result<()> {
        let replica = self.replica.clone();
        let range = self.next_offset()..progress.safe_end;
        let round_bytes = replica.round_bytes;
        let (buffer, mut out) = self.memory.take().unwrap_or_default();
        let (scan, retentions) = self.select_records(range, round_bytes, buffer, progress).await?;
        let named_from = self.namer;
        let mut namer = self.namer;
        // The blocking thread must own its inputs, so it hands them back.
        let pack = move || {
            let packed = packing::pack(&scan, &retentions, round_bytes, &mut namer, &mut out);
            (packed, scan, retentions, namer, out)
        };
        let (packed, scan, retentions, namer, out) = blocking(pack).await?;
        replica.skipped_records.fetch_add(scan.skipped, Ordering::Relaxed);
        // A single large record can make the buffer exceed the memory that is planned for it.
        self.memory = (scan.buffer.bytes().len() <= round_bytes).then_some((scan.buffer, out));
        self.namer = namer;
        let bytes = packed.payloads.iter().map(PutPayload::content_length).sum();
        let mut upload = Upload {
            round: packed.round,
            retentions,
            named_from,
            bytes,
            payloads: packed.payloads,
            upload: JoinSet::new(),
        };
        upload.start(replica);
        self.uploads.push_back(upload);
        self.last_round.restart();
        Ok(())
    }

    /// Commits the oldest round once it is uploaded, and the pending snapshot once the tier has its log. Returns
    /// whether there was either.
    async fn commit_next(&mut self) -> Result<bool> {
        let state = self.state();
        let mut changes = Vec::new();
        let mut garbage = Vec::new();
        let mut log_end = state.log_end;
        if let Some(next) = self.uploads.front_mut() {
            next.complete(&self.replica).await?;
            log_end = next.round.log_end;
            changes.push(Change::Uploaded(next.round.clone()));
            changes.extend(state.record_topics(state.log_end, &next.retentions).map(Change::Rewrite));
        }
        let snapshot = self.snapshots.pending.as_ref().filter(|pending| pending.log_end <= log_end);
        if let Some(snapshot) = snapshot {
            changes.extend(snapshot.changes(&state));
            garbage = snapshot.replaces(&state);
        }
        if changes.is_empty() {
            return Ok(false);
        }
        let has_snapshot = snapshot.is_some();
        let has_deletion = changes.iter().any(|of| matches!(of, Change::Deleted(..)));
        self.commit(changes, garbage).await?;
        self.uploads.pop_front();
        if has_snapshot {
            self.snapshots.pending = None;
        }
        self.close_span_if(has_deletion && summarize::has_unneeded_pack(&self.state())).await?;
        Ok(true)
    }
}
