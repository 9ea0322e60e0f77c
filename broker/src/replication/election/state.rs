//! A broker's replication state in controller mode, kept on the replication shard. The tasks in [`super::sync_set`]
//! change the SyncStateSet only through the methods here, none of which holds a borrow across an await.
use crate::control::registration;
use crate::replication::election::Election;
use crate::replication::election::controller::Replicas;
use crate::replication::election::copy_tickets::CopyTickets;
use crate::replication::election::epoch_file::EpochFile;
use crate::replication::election::replica_state::ReplicaStateFile;
use crate::replication::peers::slaves::Slaves;
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use uringmq_base::wake::Event;
use uringmq_broker_rules::replication::fitness::Fitness;
use uringmq_broker_rules::replication::sync_set::{Limits, Renewal, SyncSet};
use uringmq_broker_rules::replication::view::View;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::writer::unconfirmed;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::in_sync::Change;
use uringmq_store::StoreError;

pub(crate) struct ControllerModeState {
    pub(crate) replicas: Replicas,
    pub(crate) epochs: EpochFile,
    pub(crate) replica_state: ReplicaStateFile,
    pub(super) fitness: Fitness,
    set: RefCell<SyncSet>,
    started: Instant,

    /// On a master: true while a task changes the SyncStateSet. Only one does at a time.
    is_changing: Cell<bool>,
    /// On a master: set whenever a slave reports its offset.
    pub(super) reported: Event,
    /// On a master: set when a replica disconnects or is slow, to shrink the SyncStateSet before the periodic check.
    pub(crate) departed: Event,

    /// On a slave: set when the controller names a different master.
    pub(crate) master_changed: Event,
    pub(super) copy_tickets: CopyTickets,
    /// On a slave: it has caught up as a learner, and may join the SyncStateSet.
    has_qualified: Cell<bool>,
}

pub(super) fn limits(shard: &Shard) -> Limits {
    Limits::of(&shard.config.borrow())
}

impl ControllerModeState {
    pub(crate) fn new(replicas: Replicas, epochs: Epochs) -> Self {
        let started = Instant::now();
        ControllerModeState {
            epochs: EpochFile::new(epochs),
            replica_state: ReplicaStateFile::new(replicas.replica_state),
            fitness: Fitness::default(),
            set: RefCell::new(SyncSet::new(replicas.id, replicas.view_at_start.clone(), started)),
            started,
            is_changing: Cell::default(),
            reported: Event::default(),
            departed: Event::default(),
            master_changed: Event::default(),
            copy_tickets: CopyTickets::default(),
            has_qualified: Cell::default(),
            replicas,
        }
    }

    /// Release the result before an await, and before a call that changes the set.
    pub(crate) fn sync_set(&self) -> Ref<'_, SyncSet> {
        self.set.borrow()
    }

    /// The group's master and SyncStateSet, as last reported by the controller. It borrows as [`Self::sync_set`] does.
    pub(crate) fn view(&self) -> Ref<'_, View> {
        Ref::map(self.sync_set(), SyncSet::view)
    }

    pub(super) fn time_in_role(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn apply_view(&self, election: &Election, received: View) {
        let shard = &election.shard;
        let renewal = self.set.borrow_mut().renew(received);
        if renewal == Renewal::Stale {
            return;
        }
        let view = self.view();
        self.replicas.members_max.fetch_max(view.set.len(), Ordering::Relaxed);
        self.publish_in_sync();
        self.count_in_sync(shard);
        if !shard.is_slave() && view.master.as_ref().is_some_and(|master| master.id == self.replicas.id) {
            registration::report_members(&election.control, view.set.clone());
        }
        if renewal == Renewal::NewMaster && shard.is_slave() {
            self.master_changed.set();
        }
    }

    /// Publishes the number of in-sync replicas.
    pub(super) fn count_in_sync(&self, shard: &Shard) {
        let count = if self.replicas.is_taking_over() {
            1
        } else if shard.is_slave() {
            self.view().set.len()
        } else {
            self.sync_set().in_sync(limits(shard), Instant::now())
        };
        shard.marks.in_sync.store(count as u64, Ordering::Relaxed);
    }

    /// Renews the lease that a master needs to acknowledge writes, from the other members' last reports.
    pub(crate) fn renew_lease(&self, shard: &Shard) {
        self.replicas.lease.renew_by_members(self.sync_set().lease_deadlines(limits(shard)));
    }

    /// Saves the epochs if they have changed, and only then lets heartbeats report the last one.
    pub(crate) async fn save_epochs(&self, shard: &Shard) -> Result<(), StoreError> {
        if self.epochs.is_unsaved() {
            self.epochs.save(shard).await?;
            self.tell_epoch();
        }
        Ok(())
    }

    /// Makes heartbeats report this log's last epoch.
    pub(crate) fn tell_epoch(&self) {
        let last = self.epochs.get().last().map_or(0, |last| last.epoch);
        self.replicas.heartbeat_offsets.epoch.store(last.into(), Ordering::Relaxed);
    }

    /// Updates the replica state and the offsets in heartbeats from the log.
    pub(super) fn observe_offsets(&self, shard: &Shard) {
        let readable = shard.marks.readable().0;
        let is_confirmed = readable <= unconfirmed::bound(shard) && !self.replicas.is_taking_over();
        if shard.config.borrow().all_in_sync() && is_confirmed {
            self.replica_state.change(|replica_state| replica_state.set_confirmed(&self.epochs.get(), readable));
        }
        self.replicas.heartbeat_offsets.set_log_of(
            self.replica_state.get(),
            shard.marks.written.load(Ordering::Acquire),
            readable,
        );
    }
}

/// A master's side.
impl ControllerModeState {
    /// The log offset at which this master's epoch began.
    pub(super) fn epoch_start(&self) -> u64 {
        self.epochs.get().last().map_or(0, |last| last.start)
    }

    /// See [`SyncSet::record_copied`].
    pub(crate) fn record_copied(&self, shard: &Shard, slaves: &Slaves) -> u64 {
        let written = shard.marks.written.load(Ordering::Acquire);
        self.set.borrow_mut().record_copied(|id| slaves.report_of(shard, id), written)
    }

    pub(crate) fn note_report(&self, id: i64, caught_up: Option<Instant>) {
        self.set.borrow_mut().note_report(id, caught_up, Instant::now());
        self.reported.set();
    }

    pub(crate) fn note_gone(&self, id: i64) {
        self.set.borrow_mut().note_gone(id, Instant::now());
    }

    /// Has the replicas of removed nodes taken out of the SyncStateSet before the periodic check.
    pub(super) fn note_removed(&self) {
        if self.set.borrow_mut().note_removed(&self.replicas.removed.load()) {
            self.departed.set();
        }
    }

    /// See [`SyncSet::note_qualified`].
    pub(super) fn note_qualified(&self, id: i64) -> bool {
        self.set.borrow_mut().note_qualified(id)
    }

    pub(super) fn sample_delays(&self, shard: &Shard, slaves: &Slaves, sampled: &BTreeSet<i64>) {
        let written = shard.marks.written.load(Ordering::Acquire);
        self.set.borrow_mut().sample_delays(sampled, |id| slaves.ack_of(shard, id), written, limits(shard));
    }

    pub(super) fn is_changing(&self) -> bool {
        self.is_changing.get()
    }

    /// Keeps other tasks from changing the SyncStateSet until [`Self::end_change`].
    pub(super) fn begin_change(&self) {
        self.is_changing.set(true);
    }

    /// Begins a change, unless another task has. Returns whether it did.
    pub(super) fn try_begin_change(&self) -> bool {
        if self.is_changing() {
            return false;
        }
        self.begin_change();
        true
    }

    pub(super) fn end_change(&self) {
        self.is_changing.set(false);
    }

    fn assert_changing(&self) {
        assert!(self.is_changing(), "only the task that began a change may alter the SyncStateSet");
    }

    pub(super) fn removal(&self, late: &BTreeSet<i64>) -> Change {
        self.assert_changing();
        self.sync_set().removal(late)
    }

    pub(super) fn begin_join(&self, id: i64) {
        self.set.borrow_mut().begin_join(id);
    }

    pub(super) fn abandon_join(&self, id: i64) {
        self.set.borrow_mut().abandon_join(id);
    }

    pub(super) fn propose_join(&self, shard: &Shard, id: i64) -> Change {
        self.assert_changing();
        self.set.borrow_mut().propose_join(id, limits(shard), Instant::now())
    }

    pub(super) fn end_join(&self, id: i64) {
        self.set.borrow_mut().end_join(id);
    }
}

/// A slave's side.
impl ControllerModeState {
    pub(crate) fn set_qualified(&self, has_qualified: bool) {
        self.has_qualified.set(has_qualified);
        self.publish_in_sync();
    }

    /// Polls the controller while this slave waits to join the SyncStateSet. A slave is not notified when it joins, and
    /// its readiness check fails until it knows that it is a member.
    pub(super) fn poll_membership(&self, shard: &Shard) {
        if self.has_qualified.get() && shard.master_is_there() && !self.replicas.is_in_sync.load(Ordering::Relaxed) {
            self.replicas.look();
        }
    }

    fn publish_in_sync(&self) {
        let is_member = self.sync_set().is_member(self.replicas.id);
        self.replicas.is_in_sync.store(is_member && self.has_qualified.get(), Ordering::Relaxed);
    }
}
