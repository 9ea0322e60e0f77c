//! What a master has heard from each replica, and when.
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A replica may start to join the SyncStateSet if it was caught up at most this long ago. The tolerance is needed
/// because, under load, replicas always trail the end of the log.
const JOIN_LAG_MAX: Duration = Duration::from_secs(1);
/// How long a member has to reconnect after it has qualified as a learner.
const RECONNECT_MAX: Duration = Duration::from_secs(1);

pub(super) struct Followers {
    /// When this broker's role began.
    started: Instant,
    /// When each replica last had the whole log. Members without an entry count from `started`.
    caught_up: HashMap<i64, Instant>,
    /// When each connected replica last reported.
    last_report: HashMap<i64, Instant>,
    /// Replicas that have disconnected since their last report, with the time from which they count as gone.
    left: HashMap<i64, Instant>,
    /// Inherited members that have not connected yet, or only as learners.
    qualifying: BTreeSet<i64>,
}

impl Followers {
    pub(super) fn new(inherited: BTreeSet<i64>, started: Instant) -> Self {
        Followers {
            started,
            caught_up: HashMap::new(),
            last_report: HashMap::new(),
            left: HashMap::new(),
            qualifying: inherited,
        }
    }

    pub(super) fn note_report(&mut self, id: i64, caught_up: Option<Instant>, now: Instant) {
        if let Some(at) = caught_up {
            self.caught_up.insert(id, at);
        }
        self.left.remove(&id);
        self.last_report.insert(id, now);
    }

    pub(super) fn note_gone(&mut self, id: i64, now: Instant) {
        let grace = if self.qualifying.contains(&id) { RECONNECT_MAX } else { Duration::ZERO };
        self.left.insert(id, now + grace);
        self.last_report.remove(&id);
    }

    pub(super) fn note_qualified(&mut self, id: i64) -> bool {
        self.qualifying.remove(&id)
    }

    pub(super) fn qualifying(&self) -> &BTreeSet<i64> {
        &self.qualifying
    }

    pub(super) fn last_report(&self, id: i64) -> Option<Instant> {
        self.last_report.get(&id).copied()
    }

    /// Whether a replica is gone, or has not had the whole log for more than `lag_max`.
    pub(super) fn lags(&self, id: i64, lag_max: Duration, now: Instant) -> bool {
        let is_gone = self.left.get(&id).is_some_and(|gone| *gone <= now);
        let since = self.caught_up.get(&id).copied().unwrap_or(self.started);
        is_gone || now.saturating_duration_since(since) > lag_max
    }

    /// Whether a replica had the whole log recently enough to start joining.
    pub(super) fn is_near(&self, id: i64, now: Instant) -> bool {
        self.caught_up.get(&id).is_some_and(|at| now.saturating_duration_since(*at) < JOIN_LAG_MAX)
    }
}
