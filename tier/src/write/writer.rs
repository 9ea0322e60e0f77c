//! The master's task: claims the tier, uploads rounds, and commits.
use super::snapshots::Snapshots;
use super::{expiry, packing, rewind, scan, summarize};
use crate::error::{Result, TierError, blocking};
use crate::format::object::{Namer, ObjectWriter};
use crate::host::{Host, Progress, Retention};
use crate::inventory;
use crate::log_files::{Agreement, LogBuffer};
use crate::manifest::change::{Change, Round};
use crate::manifest::commits;
use crate::manifest::state::{Claim, State};
use crate::replica::Replica;
use futures_util::future::try_join_all;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::{info, warn};

const TICK: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(1);
/// After this long without a round, the memory for rounds is freed, so that an idle broker holds none.
const IDLE_AFTER: Duration = Duration::from_secs(5);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of rounds that are uploaded concurrently. A single stream to S3 is slower than a broker can write
/// its commit log.
const UPLOADS_MAX: usize = 4;
/// The number of commits after which the manifest's full state is stored in the bucket again.
const STATE_EVERY: u64 = 256;
/// The maximum number of spans to sweep, and of topics to expire, in one step, so that uploads are not delayed for
/// long.
const SWEEPS_MAX: usize = 8;
const EXPIRIES_MAX: usize = 1024;

/// An operator's request to rewind. The response is the number of commit log bytes that were removed from the tier.
pub(crate) type Rewind = oneshot::Sender<Result<u64>>;

/// A round whose packs are being uploaded. Dropping it cancels the uploads.
struct Upload {
    round: Round,
    named_from: Namer,
    bytes: usize,
    upload: JoinSet<Result<()>>,
}

/// The time at which a periodic job last ran; `None` makes the job due immediately.
#[derive(Default)]
struct LastRun(Option<Instant>);

impl LastRun {
    fn has_passed(&self, period: Duration) -> bool {
        self.0.is_none_or(|last| last.elapsed() >= period)
    }

    fn restart(&mut self) {
        self.0 = Some(Instant::now());
    }
}

pub(crate) struct Writer {
    replica: Arc<Replica>,
    host: Arc<dyn Host>,
    claim: Claim,
    /// Allocates object ids. `namer.claim` is 0 until this writer has claimed the tier.
    namer: Namer,
    /// The newest commit whose state this writer has stored.
    base: u64,
    uploads: VecDeque<Upload>,
    /// The buffers of the last round, for the next one to reuse.
    memory: Option<(LogBuffer, ObjectWriter)>,
    snapshots: Snapshots,
    topics_version: i64,
    last_round: LastRun,
    last_snapshot: LastRun,
    last_expiry: LastRun,
    last_listing: LastRun,
    listing: JoinSet<()>,
}

impl Writer {
    pub fn new(replica: Arc<Replica>, host: Arc<dyn Host>, epoch: u32, address: &str) -> Self {
        Writer {
            replica,
            host,
            claim: Claim { writer: fastrand::u64(1..), epoch, address: address.into() },
            namer: Namer::default(),
            base: 0,
            uploads: VecDeque::new(),
            memory: None,
            snapshots: Snapshots::default(),
            topics_version: 0,
            last_round: LastRun(Some(Instant::now())),
            last_snapshot: LastRun::default(),
            last_expiry: LastRun::default(),
            last_listing: LastRun::default(),
            listing: JoinSet::new(),
        }
    }

    /// Runs until the broker stops. After a failure it reads the manifest again, which also reveals whether a commit
    /// with an unknown outcome succeeded.
    pub async fn run(mut self, rewinds: flume::Receiver<Rewind>) {
        let mut is_leading = false;
        loop {
            let outcome = if is_leading { self.step().await } else { self.take_over().await.map(|()| true) };
            let pause = match &outcome {
                Err(TierError::Stopping) => return,
                Err(_) => RETRY,
                Ok(true) => Duration::ZERO,
                Ok(false) => TICK,
            };
            // A successful `take_over` does not clear the reported error, because it does not prove that uploads work
            // again.
            if is_leading || outcome.is_err() {
                self.replica.set_problem(outcome.as_ref().err().cloned());
            }
            is_leading = outcome.is_ok();
            if !is_leading {
                self.uploads.clear();
            }
            if let Ok(Ok(answer)) = tokio::time::timeout(pause, rewinds.recv_async()).await {
                // While uploads work, the tier agrees with the commit log, so there is nothing to rewind.
                let dropped = if is_leading { Ok(0) } else { self.rewind().await };
                let _ = answer.send(dropped); // fails if the operator's request has timed out
            }
        }
    }

    fn state(&self) -> Arc<State> {
        self.replica.state()
    }

    async fn commit(&mut self, changes: Vec<Change>, garbage: Vec<String>) -> Result<()> {
        let before = self.state();
        if before.claim.writer != self.claim.writer && !changes.iter().any(|of| matches!(of, Change::Claimed(_))) {
            return Err(TierError::Conflict);
        }
        let state = commits::append(self.replica.bucket(), before.clone(), self.base, changes).await?;
        let log_end = state.log_end;
        self.replica.install(state).await?;
        self.replica.deletable_to.store(log_end, Ordering::Release);
        let state = self.state();
        let mut deleted = self.replica.bucket().delete(&garbage).await;
        if state.older_base != before.older_base {
            deleted = deleted.and(commits::delete_old(self.replica.bucket(), &state).await);
        }
        // Failed deletions are not queued for a retry, because that queue would grow without limit if the bucket
        // refuses all deletions.
        if let Err(error) = deleted {
            warn!(%error, "failed to delete objects from the tier; the daily cleanup will retry");
        }
        Ok(())
    }

    /// Claims the tier, unless this writer already has. Fails if another writer has fenced this one, or if the commit
    /// log has diverged from the tier.
    async fn take_over(&mut self) -> Result<()> {
        let progress = self.host.progress().await?;
        // Compare with the saved state first, so that retention works while the bucket is down.
        self.replica.compare_log(progress, true).await?;
        self.replica.measure_lag(&progress).await?;
        self.replica.refresh().await?;
        let (agreement, state) = (self.replica.compare_log(progress, true).await?, self.state());
        if state.claim.writer != self.claim.writer {
            self.replica.is_writer.store(false, Ordering::Relaxed);
            if self.namer.claim > 0 || (self.claim.epoch > 0 && self.claim.epoch < state.claim.epoch) {
                let address =
                    if state.claim.address.is_empty() { "`uringmq store restore`" } else { &state.claim.address };
                return Err(TierError::Fenced(address.into()));
            }
            if matches!(agreement, Agreement::EndsEarlier | Agreement::Differs) {
                return Err(TierError::Diverged(state.log_end));
            }
            commits::probe_fencing(self.replica.bucket()).await?;
            self.commit(vec![Change::Claimed(self.claim.clone())], Vec::new()).await?;
        }
        let state = self.state();
        if state.claim.writer == self.claim.writer && self.namer.claim != state.claim_number {
            info!(commit = state.claim_number, from = state.log_end, "claimed the tier");
            (self.namer, self.snapshots) = (Namer { claim: state.claim_number, serial: 0 }, Snapshots::default());
            self.replica.is_writer.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn rewind(&mut self) -> Result<u64> {
        self.replica.refresh().await?;
        let (progress, current) = (self.host.progress().await?, self.state());
        if current.claim.writer == self.claim.writer {
            return Ok(0);
        }
        let earlier = rewind::earlier_state(&self.replica, &current, progress).await?;
        let dropped_bytes = current.log_end.saturating_sub(earlier.log_end);
        commits::probe_fencing(self.replica.bucket()).await?;
        self.commit(vec![Change::Rewound(Box::new(earlier)), Change::Claimed(self.claim.clone())], Vec::new()).await?;
        warn!(dropped_bytes, "rewound the tier on an operator's request");
        (self.last_snapshot, self.last_listing) = (LastRun::default(), LastRun::default());
        Ok(dropped_bytes)
    }

    /// Runs one iteration of snapshots, uploads, commits and maintenance. Returns whether the next should follow
    /// immediately.
    async fn step(&mut self) -> Result<bool> {
        let progress = self.host.progress().await?;
        self.replica.measure_lag(&progress).await?;
        if self.uploads.is_empty() {
            self.skip_gap(&progress).await?;
        }
        self.close_span_if(summarize::is_due(&self.state(), None)).await?;
        // Report a failed snapshot only after the uploads. On a full disk the tables cannot be saved, and only uploads
        // let retention free space.
        let snapshot = self.take_snapshot(&progress).await;
        while self.wants_round(&progress) {
            self.start_round(&progress).await?;
        }
        if self.last_round.has_passed(IDLE_AFTER) {
            self.memory = None;
        }
        let has_committed = self.commit_next().await?;
        let has_more_upkeep = self.maintain(&progress).await?;
        match snapshot {
            Err(error) if self.uploads.is_empty() => Err(error),
            _ => Ok(has_committed || has_more_upkeep),
        }
    }

    /// Advances the tier's end to the start of the commit log, if the log begins later. That is normal for a new tier.
    /// Otherwise messages were deleted before their upload, and skipping them needs `tieredStoreAllowGaps`.
    async fn skip_gap(&mut self, progress: &Progress) -> Result<()> {
        let (tier_end, log_min) = (self.state().log_end, progress.log_min);
        if log_min <= tier_end {
            return Ok(());
        }
        if tier_end > 0 && !progress.allows_gaps {
            return Err(TierError::Gap { tier_end, log_min });
        }
        self.commit(vec![Change::Skipped(log_min)], Vec::new()).await?;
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

    /// Takes a snapshot shortly before a round is due, so that one commit has both.
    async fn take_snapshot(&mut self, progress: &Progress) -> Result<()> {
        let is_urgent = progress.topics_version != self.topics_version;
        let period = if is_urgent { progress.period / 6 } else { progress.period * 9 / 10 };
        if self.snapshots.pending.is_some() || !self.last_snapshot.has_passed(period) {
            return Ok(());
        }
        let (snapshot, state) = ((self.host.snapshot().await?, progress.now_ms), self.state());
        self.snapshots
            .upload((self.replica.bucket(), &self.replica.store_root), &state, snapshot, &mut self.namer)
            .await?;
        self.topics_version = progress.topics_version;
        self.last_snapshot.restart();
        Ok(())
    }

    fn next_offset(&self) -> u64 {
        self.uploads.back().map_or_else(|| self.state().log_end, |last| last.round.log_end)
    }

    fn wants_round(&self, progress: &Progress) -> bool {
        let (next, round_bytes) = (self.next_offset(), self.replica.round_bytes);
        let has_capacity =
            self.uploads.len() < UPLOADS_MAX && self.uploads.iter().map(|of| of.bytes).sum::<usize>() <= round_bytes;
        let completes_snapshot =
            self.snapshots.pending.as_ref().is_some_and(|of| (next + 1..=progress.safe_end).contains(&of.log_end));
        has_capacity
            && (progress.log_min..progress.safe_end).contains(&next)
            && (progress.safe_end - next >= round_bytes as u64
                || completes_snapshot
                || self.last_round.has_passed(progress.period)
                || self.replica.is_urgent.swap(false, Ordering::Relaxed))
    }

    async fn start_round(&mut self, progress: &Progress) -> Result<()> {
        let (replica, range) = (self.replica.clone(), self.next_offset()..progress.safe_end);
        let (round_bytes, (buffer, mut out)) = (replica.round_bytes, self.memory.take().unwrap_or_default());
        let scan = scan::scan((&replica.log, &*self.host), range, round_bytes, replica.indexes_keys, buffer).await?;
        let (topics, state) = (scan.topics(), self.state());
        let resolve = |(topic, retention): (Arc<str>, Retention)| {
            let last_known =
                || Retention::Hours(state.topics.get(&topic).map_or(progress.default_hours, |of| of.hours));
            let retention = if retention == Retention::Unknown { last_known() } else { retention };
            (topic, retention)
        };
        let retentions = topics.clone().into_iter().zip(self.host.retentions(topics).await?).map(resolve).collect();
        let (named_from, mut namer) = (self.namer, self.namer);
        let pack = move || (packing::pack(&scan, &retentions, round_bytes, &mut namer, &mut out), scan, namer, out);
        let (packed, scan, namer, out) = blocking(pack).await?;
        replica.skipped_records.fetch_add(scan.skipped, Ordering::Relaxed);
        // A single large record can make the buffer exceed the memory that is planned for it.
        self.memory = (scan.buffer.bytes().len() <= round_bytes).then_some((scan.buffer, out));
        self.namer = namer;
        let (bytes, mut upload) =
            (packed.payloads.iter().map(|payload| payload.content_length()).sum(), JoinSet::new());
        let names = Vec::from_iter(packed.round.packs.iter().map(|(pack, _)| pack.object.id.name()));
        upload.spawn(async move {
            let puts = names.iter().zip(packed.payloads).map(|(name, payload)| replica.bucket().put(name, payload));
            try_join_all(Vec::from_iter(puts)).await.map(drop)
        });
        self.uploads.push_back(Upload { round: packed.round, named_from, bytes, upload });
        self.last_round.restart();
        Ok(())
    }

    /// Commits the oldest round once it is uploaded, and the pending snapshot once the tier has its log. Returns
    /// whether there was either.
    async fn commit_next(&mut self) -> Result<bool> {
        let (state, mut changes, mut garbage) = (self.state(), Vec::new(), Vec::new());
        let mut log_end = state.log_end;
        if let Some(mut next) = self.uploads.pop_front() {
            next.upload.join_next().await.and_then(std::result::Result::ok).ok_or(TierError::Stopping)??;
            log_end = next.round.log_end;
            changes.push(Change::Uploaded(next.round));
        }
        let snapshot = self.snapshots.pending.as_ref().filter(|pending| pending.log_end <= log_end);
        if let Some(snapshot) = snapshot {
            changes.extend(snapshot.changes(&state, &changes));
            garbage = snapshot.replaces(&state);
        }
        if changes.is_empty() {
            return Ok(false);
        }
        let (has_snapshot, has_deletion) =
            (snapshot.is_some(), changes.iter().any(|of| matches!(of, Change::Deleted(..))));
        self.commit(changes, garbage).await?;
        self.snapshots.pending.take_if(|_| has_snapshot);
        self.close_span_if(has_deletion && summarize::has_unneeded_pack(&self.state())).await?;
        Ok(true)
    }

    async fn close_span_if(&mut self, is_due: bool) -> Result<()> {
        if is_due {
            let span = summarize::summarize(&self.replica, self.state(), &mut self.namer).await?;
            self.commit(vec![Change::Summarized(span)], Vec::new()).await?;
        }
        Ok(())
    }

    /// Closes the open span, expires messages, deletes unneeded objects and stores the manifest's state, as each
    /// becomes due. Returns whether more spans may need a sweep.
    async fn maintain(&mut self, progress: &Progress) -> Result<bool> {
        let is_caught_up = progress.safe_end.saturating_sub(self.state().log_end) < self.replica.round_bytes as u64;
        self.close_span_if(is_caught_up && summarize::is_due(&self.state(), Some(progress.now_ms))).await?;
        if self.last_expiry.has_passed(progress.period) && !self.expire(progress.now_ms).await? {
            self.last_expiry.restart();
        }
        let has_swept = self.sweep().await?;
        let state = self.state();
        if state.number >= state.base.max(self.base) + STATE_EVERY {
            commits::store_state(self.replica.bucket(), state.clone()).await?;
            self.base = state.number;
        }
        while self.listing.try_join_next().is_some() {}
        if self.listing.is_empty() && self.last_listing.has_passed(DAY) {
            self.last_listing.restart();
            let unsettled =
                self.uploads.front().map(|oldest| oldest.named_from).into_iter().chain(self.snapshots.named_from());
            let listing =
                inventory::delete_orphans(self.replica.cache.clone(), state, unsettled.fold(self.namer, Namer::min));
            self.listing.spawn(async move {
                if let Err(error) = listing.await {
                    warn!(%error, "failed to look for unused objects in the tier; trying again in a day");
                }
            });
        }
        Ok(has_swept)
    }

    /// Commits the expiries that are due, for up to `EXPIRIES_MAX` topics. Returns whether more topics may be due.
    async fn expire(&mut self, now_ms: i64) -> Result<bool> {
        let (state, mut changes) = (self.state(), Vec::new());
        let topics =
            Vec::from_iter(state.topics.iter().filter(|(_, topic)| topic.has_history()).map(|(name, _)| name.clone()));
        for topic in topics.clone().into_iter().zip(self.host.retentions(topics).await?) {
            match expiry::expiry_of(&self.replica.cache, &state, topic, |age_ms| self.host.cutoff_ms(now_ms, age_ms))
                .await
            {
                // Skipping the topic only delays its expiry, because a later span's summary covers these offsets too.
                Err(error) if error.is_loss() => {
                    warn!(%error, "failed to read a summary in the tier; messages will expire late")
                }
                change => changes.extend(change?),
            }
            if changes.len() == EXPIRIES_MAX {
                break;
            }
        }
        let has_more = changes.len() == EXPIRIES_MAX;
        if !changes.is_empty() {
            self.commit(changes, Vec::new()).await?;
        }
        Ok(has_more)
    }

    /// Deletes the unneeded packs of up to `SWEEPS_MAX` spans. Returns whether any span needed a sweep.
    async fn sweep(&mut self) -> Result<bool> {
        let (state, mut changes, mut garbage) = (self.state(), Vec::new(), Vec::new());
        for span in Vec::from_iter(state.spans.iter().filter(|span| span.needs_sweep).take(SWEEPS_MAX)) {
            let (change, names) = match expiry::sweep(&self.replica.cache, &state, span).await {
                Err(error) if error.is_loss() => {
                    warn!(%error, "failed to read a summary in the tier; its expired packs are not deleted");
                    (Change::Swept { log_end: span.log_end, live: span.live, bytes: span.bytes }, Vec::new())
                }
                swept => swept?,
            };
            changes.push(change);
            garbage.extend(names);
        }
        if changes.is_empty() {
            return Ok(false);
        }
        self.commit(changes, garbage).await.map(|()| true)
    }
}
