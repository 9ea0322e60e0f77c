//! This broker's local copy of the manifest's state, and the offset up to which retention may delete its commit log.
//!
//! [`Replica`] is what the tier's tasks share, on a master and on a slave. Every new state, whether committed here or
//! read from the bucket, passes through [`Replica::install`].
//!
//! A *twin* is a copy of this store that runs elsewhere. If one has changed the tier, this master has two states: the
//! bucket's, and its own from before (`membership/overtaken.rs`).
use crate::bucket::Bucket;
use crate::cache::Cache;
use crate::error::{Malformed, Result, TierError, blocking};
use crate::format::section::{self, Decode};
use crate::host::{Progress, Settings};
use crate::log_files::{Agreement, LogBuffer, LogFiles};
use crate::lost::Lost;
use crate::manifest::commits;
use crate::manifest::state::{Claim, State};
use crate::membership::{Membership, Part, not_owner};
use arc_swap::{ArcSwap, ArcSwapOption};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Mutex;
use tracing::{error, info, warn};
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::store_reads;
use uringmq_proto::body::tier::{TierStatus, TierVerification};
use uringmq_proto::record;
use uringmq_proto::store_files;

/// The path of the manifest state's local copy, relative to the store's root. It lets the broker restart while the
/// bucket is unreachable.
pub(crate) const SAVED: &str = store_files::TIER_STATE.relative;
const ROUND_BYTES_MAX: usize = 64 << 20;
/// The length of a record's prefix that is read to get its store time.
const RECORD_HEAD_BYTES: u64 = 84;

/// Whose commit log is compared with the tier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogOf {
    Master,
    Slave,
}

pub(crate) struct Replica {
    pub cache: Arc<Cache>,
    pub log: LogFiles,
    pub store_root: PathBuf,
    pub indexes_keys: bool,
    /// The most bytes of the commit log that one upload round reads.
    pub round_bytes: usize,
    /// The tier's URL, followed by the cluster and broker names. A local copy of the state that was saved for another
    /// place is ignored.
    pub place: String,
    pub membership: Membership,
    state: ArcSwap<State>,
    /// This master's claim, if it checks the tier's owner.
    pub own_claim: OnceLock<Claim>,
    /// The state from before a twin overtook this master. It stays saved, and the broker goes on seeing it, so that the
    /// twin's messages, expiries and deletions change nothing in this store.
    pub own_state: ArcSwapOption<State>,
    /// Held while `state` is replaced. It keeps the previous state alive, so that a shard rarely drops the last
    /// reference and spends its time freeing it.
    installing: Mutex<Arc<State>>,
    /// Whether this store has ever read the manifest.
    pub has_manifest: AtomicBool,
    /// Retention may delete the commit log before this offset.
    pub deletable_to: AtomicU64,
    /// Set when retention is waiting for an upload, so that the next round starts without delay.
    pub is_urgent: AtomicBool,
    pub is_writer: AtomicBool,
    /// Set while a stopping broker waits for its last upload.
    pub is_finishing: AtomicBool,
    pub lost: Lost,
    pub skipped_records: AtomicU64,
    pub gap_bytes: AtomicU64,
    pub verification: ArcSwapOption<TierVerification>,
    stored_bytes: AtomicU64,
    /// The tier's end offset when the upload lag was last measured. `waiting_ms` is the store time of the oldest record
    /// that was not uploaded then.
    waiting_at: AtomicU64,
    waiting_ms: AtomicI64,
    problem: ArcSwapOption<TierError>,
}

impl Replica {
    /// Loads the saved state, if there is one. Blocks.
    pub(crate) fn open(settings: &Settings) -> Self {
        let place =
            format!("{}/{}/{}", settings.location.to_string().trim_end_matches('/'), settings.cluster, settings.broker);
        let saved = load(&settings.store_root.join(SAVED), &place);
        let has_manifest = saved.is_some().into();
        let state = Arc::new(saved.unwrap_or_default());
        // A round needs up to 3.5 times its size in memory: for the records, their index, the pack being built and the
        // packs being uploaded. The cache gets the rest.
        let round_bytes = ROUND_BYTES_MAX.min(settings.memory_bytes / 6);
        Replica {
            cache: Cache::new(Bucket::new(settings), settings.memory_bytes - round_bytes * 7 / 2),
            log: LogFiles::of(settings),
            store_root: settings.store_root.clone(),
            indexes_keys: settings.indexes_keys,
            round_bytes,
            membership: Membership::load(&settings.store_root, &place),
            place,
            stored_bytes: state.bytes().into(),
            installing: Mutex::new(state.clone()),
            state: ArcSwap::new(state),
            own_claim: OnceLock::new(),
            own_state: ArcSwapOption::empty(),
            has_manifest,
            deletable_to: AtomicU64::new(0),
            is_urgent: false.into(),
            is_writer: false.into(),
            is_finishing: false.into(),
            lost: Lost::default(),
            skipped_records: AtomicU64::new(0),
            gap_bytes: AtomicU64::new(0),
            verification: ArcSwapOption::empty(),
            waiting_at: u64::MAX.into(),
            waiting_ms: AtomicI64::new(0),
            problem: ArcSwapOption::empty(),
        }
    }

    pub(crate) fn bucket(&self) -> &Bucket {
        &self.cache.bucket
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    /// The state that the broker reads and acts on.
    pub(crate) fn shown_state(&self) -> Arc<State> {
        self.own_state.load_full().unwrap_or_else(|| self.state())
    }

    /// As [`Replica::shown_state`], without a write to shared memory.
    pub(crate) fn with_state<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(self.own_state.load().as_ref().unwrap_or(&self.state.load()))
    }

    pub(crate) fn save(&self, state: &State) -> Result<()> {
        let path = self.store_root.join(SAVED);
        let file = AtomicFile::new(&path, path.with_extension("tmp")).create_dir();
        let saved = file.and_then(|file| Ok(file.write(&section::seal_value(&(&self.place, state)))?));
        saved.map(drop).map_err(|error| TierError::file("write", &path, &error))
    }

    /// Saves and publishes `state`, unless a newer one is known.
    pub(crate) async fn install(self: &Arc<Self>, state: State) -> Result<()> {
        let mut previous = self.installing.lock().await;
        let replica = self.clone();
        if state.number <= self.state().number && self.has_manifest.load(Ordering::Acquire) {
            return Ok(());
        }
        let is_overtaken = self.check_for_twin(&state).await?;
        let state = if is_overtaken { state } else { blocking(move || replica.try_to_save(state)).await? };
        if state.claim_number != self.state().claim_number {
            self.is_writer.store(false, Ordering::Relaxed);
        }
        self.stored_bytes.store(state.bytes(), Ordering::Relaxed);
        *previous = self.state.swap(Arc::new(state));
        if !is_overtaken {
            self.own_state.store(None);
        }
        self.has_manifest.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns whether `new` has a twin's changes, and if so sets this store's own state aside.
    async fn check_for_twin(self: &Arc<Self>, new: &State) -> Result<bool> {
        let Some(own) = self.own_claim.get().filter(|own| own.writer != new.claim.writer) else { return Ok(false) };
        let known = self.shown_state();
        if self.membership.is_overtaken(own, &known, new) {
            self.record_part(known.clone(), Part::Overtaken).await?;
        }
        if self.membership.was_overtaken() {
            self.own_state.store(Some(known));
            self.set_refusal(self.membership.objection(new).map(|why| not_owner(new, why)));
        }
        Ok(self.own_state.load().is_some())
    }

    /// Goes back to `own` as the state that is saved, and that the broker sees.
    pub(crate) async fn keep_own(self: &Arc<Self>, own: Arc<State>) -> Result<()> {
        let _installing = self.installing.lock().await;
        if self.own_claim.get().is_some() && self.own_state.load().is_none() {
            self.own_state.store(Some(own.clone()));
            let replica = self.clone();
            blocking(move || replica.try_to_save(State::clone(&own))).await?;
        }
        Ok(())
    }

    /// A failure is only logged: on a full disk, retention can free space only after the newer state is published.
    fn try_to_save(&self, state: State) -> State {
        if let Err(error) = self.save(&state) {
            warn!(%error, "failed to save the state of the tier; the next start will read it from the bucket");
            if self.is_writer.load(Ordering::Relaxed) {
                // On a larger volume, the outdated state would make this store look like an old snapshot.
                self.membership.forget();
            }
        }
        state
    }

    /// Makes `state` the one that is read, for good.
    pub(crate) fn pin(&self, state: Arc<State>) {
        self.membership.is_frozen.store(true, Ordering::Relaxed);
        self.state.store(state);
    }

    /// Reads the commits that this broker lacks.
    pub(crate) async fn refresh(self: &Arc<Self>) -> Result<()> {
        if self.membership.is_frozen() {
            return Ok(());
        }
        let known = self.state();
        match commits::newer_state(self.bucket(), &known).await? {
            Some(state) => self.install(state).await,
            None if self.has_manifest.load(Ordering::Acquire) => Ok(()),
            None => self.install(State::clone(&known)).await,
        }
    }

    /// Compares the commit log with the tier. Lets retention delete the uploaded part of the log, or nothing if the two
    /// have diverged.
    pub(crate) async fn compare_log(self: &Arc<Self>, progress: Progress, log_of: LogOf) -> Result<Agreement> {
        let replica = self.clone();
        let state = self.state();
        let (tier_end, last) = (state.log_end, state.last_record);
        let agreement = blocking(move || replica.log.compare(&progress, tier_end, last)).await??;
        // A log that ends before the tier does has diverged only on a master, because a slave may still be catching up.
        let is_other_log =
            agreement == Agreement::Differs || (agreement == Agreement::EndsEarlier && log_of == LogOf::Master);
        self.deletable_to.store(if is_other_log { 0 } else { tier_end }, Ordering::Release);
        Ok(agreement)
    }

    /// Reads the store time of the oldest record that is not in the tier, once for each committed end.
    pub(crate) async fn measure_lag(self: &Arc<Self>, progress: &Progress) -> Result<()> {
        let tier_end = self.state().log_end;
        let replica = self.clone();
        let at = tier_end.max(progress.log_min);
        if at >= progress.log_end || self.waiting_at.load(Ordering::Acquire) == tier_end {
            return Ok(());
        }
        let read = move || {
            let mut head = LogBuffer::default();
            replica.log.read(at..at + RECORD_HEAD_BYTES, &mut head).ok()?;
            record::stated_bytes(head.bytes()).and(record::store_timestamp_ms(head.bytes()))
        };
        self.waiting_ms.store(blocking(read).await?.unwrap_or(progress.now_ms), Ordering::Relaxed);
        self.waiting_at.store(tier_end, Ordering::Release);
        Ok(())
    }

    /// Records the background task's latest error, or `None` after a success. Logs only when the kind of error changes.
    pub(crate) fn set_problem(&self, problem: Option<TierError>) {
        let kind = |problem: &TierError| std::mem::discriminant(problem);
        let before = self.problem.swap(problem.clone().map(Arc::new));
        match problem {
            Some(now) if before.as_deref().map(kind) == Some(kind(&now)) => {}
            Some(now) if now.is_transient() => {
                warn!(tier = self.place, error = %now, "tiered storage failed; retrying")
            }
            Some(now) => error!(tier = self.place, error = %now, "tiered storage has stopped"),
            None if before.is_some() => info!(tier = self.place, "tiered storage has recovered"),
            None => {}
        }
    }

    pub(crate) fn has_problem(&self) -> bool {
        self.problem.load().is_some()
    }

    /// Returns the tier's status for a commit log of `log_min..log_end`. Takes no lock, so a shard may call it.
    pub(crate) fn status(&self, log_min: u64, log_end: u64, now_ms: i64) -> TierStatus {
        let state = self.state.load();
        let problem = self.membership.refusal.load_full().or_else(|| self.problem.load_full());
        let mut status = TierStatus::default();
        status.location.clone_from(&self.place);
        status.is_writer = self.is_writer.load(Ordering::Relaxed);
        status.problem = problem.as_ref().map(ToString::to_string);
        status.needs_operator = problem.as_ref().is_some_and(|problem| !problem.is_transient());
        (status.commit, status.log_end, status.topics) = (state.number, state.log_end, state.topics.len() as u64);
        status.lag_bytes = log_end.saturating_sub(state.log_end.max(log_min));
        if status.lag_bytes > 0 && self.waiting_at.load(Ordering::Acquire) == state.log_end {
            status.lag_ms = now_ms.saturating_sub(self.waiting_ms.load(Ordering::Relaxed)).max(0);
        }
        status.late_bytes = state.rewrites.late.end.saturating_sub(state.rewrites.late.start.max(log_min));
        status.snapshot_ms = state.snapshot.as_ref().map(|snapshot| snapshot.taken_ms);
        status.stored_bytes = self.stored_bytes.load(Ordering::Relaxed);
        status.skipped_records = self.skipped_records.load(Ordering::Relaxed);
        status.gap_bytes = self.gap_bytes.load(Ordering::Relaxed);
        status.traffic = self.bucket().traffic();
        status.verification = self.verification.load().as_deref().cloned();
        status
    }
}

/// Decodes the file [`SAVED`]: a [`Replica::place`], and that tier's state.
pub(crate) fn decode_saved_state(stored: &[u8]) -> std::result::Result<(String, State), Malformed> {
    let raw = section::open(stored)?;
    let (place, state) = postcard::take_from_bytes(&raw).map_err(|_| Malformed("it names no tier"))?;
    Ok((place, State::decode(state.to_vec())?))
}

fn load(path: &std::path::Path, place: &str) -> Option<State> {
    match decode_saved_state(&store_reads::read(path).ok()?) {
        Ok((saved_place, state)) => (saved_place == place).then_some(state),
        Err(error) => {
            warn!(path = %path.display(), %error, "ignoring the saved state of the tier");
            None
        }
    }
}
