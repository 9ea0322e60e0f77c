//! Asks the controller to replace this master, on request or when the disk stalls. The agent thread watches the disk
//! itself, because a stalled disk can block a shard.
//!
//! Of the [`Agent`], this uses `view` (the master, epoch and SyncStateSet that the controller last reported),
//! `taking_over` (this master is elected, but does not serve yet), and `spent_epoch` (an epoch in which this broker
//! must not lead; at the start, the last one of its log).
use super::{Agent, AskError, expect_ok, now_ms};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tracing::{info, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_shard::base::disk_watch::DiskWatch;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::controller::{ElectMaster, RESIGN_IF_ALIVE};

/// How long a disk stall must persist after it is first seen before the master resigns. This avoids a false alarm after
/// a pause of the whole process, when the disk seems stalled until the writer runs again.
const STALL_MIN: Duration = Duration::from_millis(200);

/// The two ways to ask for another master.
#[derive(Clone, Copy)]
enum Election {
    /// This master, with its own id, leaves the choice to the controller.
    Resign(i64),
    /// It names its successor.
    Designate(i64),
}

pub(super) struct Resignation {
    /// Requests to resign. The agent drops each inner sender after its attempt, which wakes the requester.
    pub requests: flume::Receiver<flume::Sender<()>>,
    /// The other end of `requests`, for the shards.
    pub requester: flume::Sender<flume::Sender<()>>,
    pub disk: Arc<DiskWatch>,
    stall_limit_ms: u64,
    stall_seen: Option<Instant>,
    /// `minInSyncReplicas`: a new master could not serve with fewer live replicas.
    pub replicas_min: Arc<AtomicU32>,
}

impl Resignation {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let (requester, requests) = flume::bounded(super::ORDERS_MAX);
        Resignation {
            requests,
            requester,
            disk: Arc::default(),
            stall_limit_ms: config.disk_stall_timeout_ms,
            stall_seen: None,
            replicas_min: Arc::new(config.min_in_sync_replicas.into()),
        }
    }

    fn is_disk_stalled(&mut self) -> bool {
        self.stall_seen =
            self.disk.is_stalled(self.stall_limit_ms).then(|| self.stall_seen.unwrap_or_else(Instant::now));
        self.stall_seen.is_some_and(|first| first.elapsed() >= STALL_MIN)
    }
}

impl Agent {
    pub(super) fn resign_if_due(&mut self, is_asked: bool) {
        let is_stalled = self.resignation.is_disk_stalled();
        let is_due = is_asked || is_stalled;
        if !is_due || !self.leads_other_members() {
            return;
        }
        let Some(id) = self.id else { return };
        if is_stalled {
            warn!("the commit log's disk has stalled or failed (diskStallTimeoutMillis); resigning as master");
        }
        match self.resign(id) {
            Ok(()) => info!("resigned as master"),
            Err(error) => warn!(%error, "failed to resign as master"),
        }
    }

    fn leads_other_members(&self) -> bool {
        self.leads() && self.view.set.len() > 1
    }

    /// Declines an election from before this start, if the log may have lost its end since. The inherited members still
    /// have that end, and would truncate it if they followed this broker.
    pub(super) fn decline_if_damaged(&mut self, id: i64) {
        // A restart within the process has closed and reopened the store, which loses nothing.
        let may_have_changed = !self.beats.are_inherited || self.findings.missing().is_some();
        let is_new_epoch = self.spent_epoch.is_none_or(|spent| spent < self.view.epoch);
        let is_winner = self.leads_other_members() && is_new_epoch;
        if is_winner && may_have_changed && self.beats.reports_unverified() {
            warn!("this broker's commit log may have lost messages since it was elected; declining the role");
            self.spent_epoch = Some(self.view.epoch);
            self.resign(id).unwrap_or_else(|error| self.log_failure(&error));
        }
    }

    fn resign(&mut self, own: i64) -> Result<(), AskError> {
        let mut outcome = self.ask_election(Election::Resign(own));
        // Apache's controller ignores the resignation, but accepts an election that designates another member.
        if matches!(outcome, Err(AskError::Refused { answered: response::CONTROLLER_MASTER_STILL_EXIST, .. })) {
            self.fetch_view()?;
            let others = Vec::from_iter(self.view.set.iter().copied().filter(|id| *id != own));
            let may_name =
                self.leads() && others.len() >= self.resignation.replicas_min.load(Ordering::Relaxed) as usize;
            if may_name {
                for id in others {
                    outcome = self.ask_election(Election::Designate(id));
                    if outcome.is_ok() {
                        break;
                    }
                }
            }
        }
        outcome
    }

    /// How many other brokers must be alive for a successor to serve. A winner that has not taken over gives up
    /// nothing, and can follow its successor.
    fn others_needed(&self) -> u32 {
        let replicas = self.resignation.replicas_min.load(Ordering::Relaxed);
        if self.taking_over.load(Ordering::Acquire) { replicas.saturating_sub(1).max(1) } else { replicas }
    }

    fn ask_election(&mut self, election: Election) -> Result<(), AskError> {
        let (Election::Resign(broker_id) | Election::Designate(broker_id)) = election;
        let designate_elect = matches!(election, Election::Designate(_));
        let (endpoint, code) = (self.endpoint.clone(), request::CONTROLLER_ELECT_MASTER);
        let header = ElectMaster {
            cluster_name: &endpoint.cluster,
            broker_name: &endpoint.broker,
            broker_id,
            designate_elect,
            invoke_ms: Some(now_ms()),
        };
        let mut ext = header.ext();
        if !designate_elect {
            ext.push((RESIGN_IF_ALIVE, self.others_needed().into()));
        }
        expect_ok(code, self.ask(code, &ext, &[])?).map(drop)
    }
}
