//! Controller mode on the replication shard: the log's epochs and, on a master, the SyncStateSet, which is the set of
//! replicas that have every acknowledged message. The master adds replicas that have caught up and removes those that
//! have lagged for too long. The controller must approve both changes (`CONTROLLER_ALTER_SYNC_STATE_SET`).
//!
//! An elected master inherits the set, and has *taken over* once enough members follow it (`take_over.rs`). From then
//! on, the set never shrinks below `minInSyncReplicas`. Lagging members then stay, so sends that wait for them do not
//! succeed with too few copies, and those members can still be elected. New sends are refused meanwhile.
//!
//! A member *lags* if it is disconnected, or has not had the whole log for `haMaxTimeSlaveNotCatchup`. It is *slow* if
//! it keeps acknowledgements waiting (`delays.rs`).
//!
//! While a change is in progress, both the old and the new set apply: acknowledgements wait for the members of either.
//! If the change gets no response, they keep doing so until a newer set shows the outcome. A new member is proposed
//! only once it has everything that was acknowledged before acknowledgements began to wait for it. The rules are in
//! [`uringmq_proto::in_sync`].
//!
//! A *learner* is a slave that copies the log, but is never added to the set. A *view* is the group's master, epoch and
//! set, as the controller reports them. `replicas.first` is the view that gave this broker its role, so a view with
//! another epoch shows that a master has been replaced. `replicas.look()` has the controller polled at once.
mod standing;
mod take_over;

use crate::control::registration;
use crate::replication::Replication;
use crate::replication::election::Election;
use crate::replication::election::controller::last_master::LastMaster;
use crate::replication::election::controller::{AlterError, Replicas, View};
use crate::replication::election::epoch_file;
use crate::replication::election::replica_state::ReplicaStateFile;
use crate::replication::peers::connected_slave::Slave;
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, info, warn};
use uringmq_base::wake::{Event, Progress};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::replication::delays::{self, Delays};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::poll;
use uringmq_broker_shard::periodic::Task;
use uringmq_broker_shard::writer::unconfirmed;
use uringmq_proto::epochs::Epochs;
use uringmq_proto::in_sync::{self, Change, Joining, SyncStateVersion};
use uringmq_proto::store_files;
use uringmq_runtime::{sleep, spawn_local, timeout};
use uringmq_store::StoreError;

/// How long a joining replica has to catch up before the attempt is abandoned. Also the pause after a failed proposal.
const JOIN_WAIT: Duration = Duration::from_secs(3);
/// A replica may start to join the SyncStateSet if it was caught up at most this long ago. The tolerance is needed
/// because, under load, replicas always trail the end of the log.
const JOIN_LAG_MAX: Duration = Duration::from_secs(1);
/// How long a member has to reconnect after it has qualified as a learner.
const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// The pause after the controller has not removed lagging members.
const REMOVAL_RETRY: Duration = Duration::from_secs(1);
/// How often the log offsets that heartbeats report are refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// How often the replica state is saved, if it has changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a master must have too few in-sync replicas before it resigns. Also the time between its attempts.
const CUT_OFF_SECONDS: u32 = 3;

/// A broker's replication state in controller mode.
pub(crate) struct ControllerModeState {
    pub replicas: Replicas,
    pub epochs: RefCell<Epochs>,
    /// Whether `epochs` has changed since it was last saved.
    has_unsaved_epochs: Cell<bool>,
    /// The group's master and SyncStateSet, as last reported by the controller.
    pub view: RefCell<View>,
    /// Replicas that are joining the SyncStateSet. Acknowledgements also wait for them until the outcome is known.
    joining: RefCell<Joining>,
    /// True while a SyncStateSet change is in progress. Only one runs at a time.
    altering: Cell<bool>,
    /// The highest log offset that all members were seen to have.
    copied_to: Cell<u64>,
    /// When each replica last had the whole log. Members without an entry count from `started`.
    caught_up: RefCell<HashMap<i64, Instant>>,
    started: Instant,
    /// When each connected replica last reported.
    last_report: RefCell<HashMap<i64, Instant>>,
    /// Replicas that have disconnected since their last report, with the time from which they count as gone.
    left: RefCell<HashMap<i64, Instant>>,
    /// Inherited members that have not connected yet, or only as learners.
    qualifying: RefCell<BTreeSet<i64>>,
    delays: RefCell<Delays>,
    fitness: standing::Fitness,
    /// On a slave: set when the controller names a different master.
    pub master_changed: Event,
    /// Set whenever a slave reports its offset.
    reported: Event,
    /// Set when a replica disconnects or is slow, to shrink the SyncStateSet without waiting for the periodic check.
    pub(crate) departed: Event,
    pub(crate) replica_state: ReplicaStateFile,
    /// On a slave: the number of full metadata syncs requested. `copies_saved` tracks the completed ones.
    pub(super) copies_wanted: Cell<u64>,
    pub(super) copies_saved: Progress,
    /// On a slave: it has caught up as a learner, and may join the SyncStateSet.
    has_qualified: Cell<bool>,
}

impl ControllerModeState {
    pub(crate) fn new(replicas: Replicas, epochs: Epochs) -> Self {
        ControllerModeState {
            view: RefCell::new(replicas.first.clone()),
            replica_state: ReplicaStateFile::new(replicas.replica_state),
            copies_wanted: Cell::default(),
            copies_saved: Progress::default(),
            has_qualified: Cell::default(),
            qualifying: RefCell::new(&replicas.first.set - &BTreeSet::from([replicas.id])),
            delays: RefCell::default(),
            fitness: Default::default(),
            replicas,
            epochs: RefCell::new(epochs),
            has_unsaved_epochs: Cell::default(),
            joining: RefCell::default(),
            altering: Cell::default(),
            copied_to: Cell::default(),
            caught_up: RefCell::default(),
            started: Instant::now(),
            last_report: RefCell::default(),
            left: RefCell::default(),
            master_changed: Event::default(),
            reported: Event::default(),
            departed: Event::default(),
        }
    }

    /// Returns the log offset up to which sends may be acknowledged. `before` is the previous value, and `shown` is the
    /// offset up to which consumers can read.
    pub(crate) fn mark(&self, shard: &Shard, slaves: &[Rc<Slave>], before: u64, shown: u64) -> u64 {
        let (view, joining) = (self.view.borrow(), self.joining.borrow());
        let confirmed_by = |id: i64| {
            let connections =
                slaves.iter().filter(|slave| slave.replica.get() == Some(id) && slave.next.get().is_some());
            connections.map(|slave| slave.confirmed(shard)).max()
        };
        // The members of another epoch's SyncStateSet cannot confirm this master's writes.
        let lowest = if view.epoch == self.replicas.first.epoch {
            in_sync::lowest(joining.counted(&view.set, self.replicas.id).into_iter().map(confirmed_by))
        } else {
            None
        };
        in_sync::next_confirm_offset(before, lowest, shown)
    }

    /// Updates and returns the offset that all members have. It outlasts their connections and the epoch.
    pub(crate) fn record_copied(&self, shard: &Shard, slaves: &[Rc<Slave>]) -> u64 {
        // Without a previous value and a readable offset as floors, only the members' reports count.
        let reported = self.mark(shard, slaves, 0, 0);
        let copied = reported.min(shard.marks.written.load(Ordering::Acquire));
        self.copied_to.set(copied.max(self.copied_to.get()));
        self.copied_to.get()
    }

    /// Sets `altering`, and returns false if another task has. The caller clears it when its change is over.
    fn try_begin_change(&self) -> bool {
        !self.altering.replace(true)
    }

    /// Builds a request to change the current SyncStateSet. It carries the epoch in which this broker became master,
    /// even if a newer epoch is known, so that the controller refuses changes from a replaced master.
    fn change(&self, to: impl FnOnce(&BTreeSet<i64>) -> BTreeSet<i64>) -> Change {
        assert!(self.altering.get(), "only the task that set `altering` changes the SyncStateSet");
        let view = self.view.borrow();
        Change { set: to(&view.set), of: SyncStateVersion { epoch: self.replicas.first.epoch, ..view.stamp() } }
    }

    /// On a master: the log offset at which its epoch began.
    fn epoch_start(&self) -> u64 {
        self.epochs.borrow().last().map_or(0, |last| last.start)
    }

    /// Changes the epochs in memory. `edit` returns whether it has changed them.
    pub(crate) fn edit_epochs(&self, edit: impl FnOnce(&mut Epochs) -> bool) {
        if edit(&mut self.epochs.borrow_mut()) {
            self.has_unsaved_epochs.set(true);
        }
    }

    /// Saves the epochs if they have changed. The next call repeats a save that failed or was cancelled. One task makes
    /// all changes and saves.
    pub(crate) async fn save_epochs(&self, shard: &Shard) -> Result<(), StoreError> {
        if self.has_unsaved_epochs.get() {
            let epochs = self.epochs.borrow().clone();
            epoch_file::save(&shard.io, &shard.config().store_root, &epochs).await?;
            self.has_unsaved_epochs.set(false);
            self.tell_epoch();
        }
        Ok(())
    }

    /// Makes heartbeats report this log's last epoch.
    pub(crate) fn tell_epoch(&self) {
        let last = self.epochs.borrow().last().map_or(0, |last| last.epoch);
        self.replicas.told.epoch.store(last.into(), Ordering::Relaxed);
    }

    /// Updates the replica state and the heartbeat fields from the log's current offsets.
    pub(super) fn observe_log(&self, election: &Election) {
        let shard = &election.shard;
        let readable = shard.marks.readable().0;
        let is_confirmed = readable <= unconfirmed::bound(shard) && !self.replicas.is_taking_over();
        if shard.config.borrow().all_in_sync() && is_confirmed {
            self.replica_state.change(|replica_state| replica_state.set_confirmed(&self.epochs.borrow(), readable));
        }
        self.replicas.told.set_log_of(self.replica_state.get(), shard.marks.written.load(Ordering::Acquire), readable);
        standing::publish(election);
    }

    pub(crate) fn set_qualified(&self, has_qualified: bool) {
        self.has_qualified.set(has_qualified);
        self.publish_in_sync();
    }

    /// Polls the controller while this slave waits to join the SyncStateSet. A slave is not notified when it joins, and
    /// its readiness check fails until it knows that it is a member.
    fn poll_membership(&self, shard: &Shard) {
        if self.has_qualified.get() && shard.master_is_there() && !self.replicas.is_in_sync.load(Ordering::Relaxed) {
            self.replicas.look();
        }
    }

    fn publish_in_sync(&self) {
        let is_member = self.view.borrow().set.contains(&self.replicas.id);
        self.replicas.is_in_sync.store(is_member && self.has_qualified.get(), Ordering::Relaxed);
    }

    pub(crate) fn note_report(&self, id: i64, caught_up: Option<Instant>) {
        if let Some(at) = caught_up {
            self.caught_up.borrow_mut().insert(id, at);
        }
        self.left.borrow_mut().remove(&id);
        self.last_report.borrow_mut().insert(id, Instant::now());
        self.reported.set();
    }

    pub(crate) fn note_gone(&self, id: i64) {
        let grace = if self.qualifying.borrow().contains(&id) { RECONNECT_MAX } else { Duration::ZERO };
        self.left.borrow_mut().insert(id, Instant::now() + grace);
        self.last_report.borrow_mut().remove(&id);
    }

    /// Renews the lease that this master needs to acknowledge writes, based on when the other SyncStateSet members last
    /// reported their offsets. A member that still reports to this master has not been elected to replace it.
    pub(crate) fn renew_lease(&self, shard: &Shard) {
        let (config, last_report) = (shard.config.borrow(), self.last_report.borrow());
        let term = Duration::from_millis(config.controller_heartbeat_timeout_ms.max(2 * config.ha_heartbeat_ms));
        let others = self.joining.borrow().counted(&self.view.borrow().set, self.replicas.id);
        self.replicas.lease.renew_by_members(others.into_iter().map(|id| last_report.get(&id).map(|at| *at + term)));
    }

    /// Members that are disconnected, or have lagged for too long.
    fn laggards(&self, shard: &Shard) -> BTreeSet<i64> {
        let now = Instant::now();
        let limit = Duration::from_millis(shard.config.borrow().ha_not_caught_up_ms);
        let (view, caught_up, left) = (self.view.borrow(), self.caught_up.borrow(), self.left.borrow());
        let late = |id: &i64| {
            let since = caught_up.get(id).copied().unwrap_or(self.started);
            left.get(id).is_some_and(|gone| *gone <= now) || now.saturating_duration_since(since) > limit
        };
        view.set.iter().copied().filter(|id| *id != self.replicas.id && late(id)).collect()
    }

    /// Returns the members to remove in a change that adds `added` members. Either all or none of the lagging ones are
    /// removed, because the controller refuses a set with a dead member. Slow ones follow if enough remain.
    fn leaving(&self, shard: &Shard, added: usize) -> BTreeSet<i64> {
        let late = self.laggards(shard);
        let members = &self.view.borrow().set;
        let least = members.len().min(shard.config.borrow().min_in_sync_replicas as usize);
        let remaining = members.len() + added - late.len();
        if remaining < least {
            return BTreeSet::new();
        }
        let spare = remaining - least;
        let delays = self.delays.borrow();
        let slow = BTreeSet::from_iter(members.difference(&late).copied().filter(|id| delays.is_slow(*id)));
        // If one slow member must stay, removing another would cost a copy and speed up nothing.
        if slow.len() <= spare { &late | &slow } else { late }
    }

    /// The number of members that have confirmed nothing for `limit`, although acknowledgements wait for them.
    fn stalled_members(&self, limit: Duration) -> u32 {
        let delays = self.delays.borrow();
        self.view.borrow().set.iter().filter(|id| delays.is_stalled(**id, limit)).count() as u32
    }

    /// Publishes the number of in-sync replicas: the SyncStateSet without lagging members that cannot be removed.
    fn count_in_sync(&self, shard: &Shard) {
        // Laggards that are about to be removed still count, so that sends are not refused for that moment.
        let are_laggards_stuck = !shard.is_slave() && self.leaving(shard, 0).is_empty();
        let stuck = if are_laggards_stuck { self.laggards(shard).len() } else { 0 };
        let count = if self.replicas.is_taking_over() { 1 } else { self.view.borrow().set.len() - stuck };
        shard.marks.in_sync.store(count as u64, Ordering::Relaxed);
    }

    fn apply_view(&self, election: &Election, received: View) {
        let shard = &election.shard;
        let before = self.view.borrow().master.clone();
        if !self.view.borrow_mut().renew(received) {
            return;
        }
        let view = self.view.borrow();
        self.joining.borrow_mut().settle(view.stamp());
        self.replicas.members_max.fetch_max(view.set.len(), Ordering::Relaxed);
        self.publish_in_sync();
        self.count_in_sync(shard);
        if !shard.is_slave() && view.master.as_ref().is_some_and(|master| master.id == self.replicas.id) {
            registration::report_members(&election.control, view.set.clone());
        }
        if before != view.master && view.master.is_some() && shard.is_slave() {
            self.master_changed.set();
        }
    }
}

/// Periodically refreshes the heartbeat fields and the master's lease, until the broker stops.
pub(crate) async fn refresh_periodically(election: &'static Election) {
    let shard = &election.shard;
    spawn_local(save_replica_state(election)).detach();
    let mut held_lease = true;
    while !shard.gate.is_closed() {
        switch(election).observe_log(election);
        switch(election).renew_lease(shard);
        switch(election).poll_membership(shard);
        switch(election).replicas.replicas_min.store(shard.config.borrow().min_in_sync_replicas, Ordering::Relaxed);
        let holds_lease = shard.holds_lease();
        if held_lease && !holds_lease {
            warn!("this master's lease has ended; it acknowledges nothing");
        } else if !held_lease && holds_lease {
            info!("this master's lease was renewed");
        }
        held_lease = holds_lease;
        sleep(REFRESH_INTERVAL).await;
    }
}

/// Saves the replica state and the last master at startup, periodically, and when shutdown begins.
async fn save_replica_state(election: &Election) {
    let shard = &election.shard;
    let mut saved_master = None;
    loop {
        let is_last = shard.stopping.is_closed();
        switch(election).observe_log(election);
        let mut saved = switch(election).replica_state.save(shard).await;
        let master = LastMaster::of(&switch(election).view.borrow(), switch(election).replicas.id, shard.address());
        if saved.is_ok()
            && let Some(master) = master
            && saved_master.as_ref() != Some(&master)
        {
            saved = master.save(shard).await;
            saved_master = saved.is_ok().then_some(master);
        }
        if is_last {
            if let Err(error) = saved {
                warn!(%error, "failed to save the replica's state at shutdown");
            }
            return;
        }
        shard.report(Task::Save(store_files::REPLICA_STATE.name()), &saved);
        shard.sleep(SAVE_INTERVAL).await;
    }
}

/// Applies the views that the agent receives from the controller, until shutdown begins.
pub(crate) async fn watch(election: &Election) {
    let shard = &election.shard;
    switch(election).count_in_sync(shard);
    replication(election).update_replicated(); // lets a master that is the only member acknowledge at once
    let views = switch(election).replicas.views.clone();
    while !shard.stopping.is_closed() {
        let view = future::or(async { views.recv_async().await.ok() }, async {
            shard.stopping.closed().await;
            None
        });
        let Some(view) = view.await else { return };
        switch(election).apply_view(election, view);
        replication(election).update_replicated();
    }
}

/// On a master: takes over, then periodically removes lagging members from the SyncStateSet, and drops expired epochs.
pub(crate) async fn check(election: &'static Election) {
    let shard = &election.shard;
    let period = Duration::from_millis(shard.config().check_sync_state_set_ms);
    take_over::run(election).await;
    spawn_local(watch_delays(election)).detach();
    spawn_local(resign_if_cut_off(election)).detach();
    while !shard.stopping.is_closed() {
        future::or(shard.sleep(period), switch(election).departed.wait()).await;
        poll::until(period, || !switch(election).altering.get()).await;
        switch(election).count_in_sync(shard);
        let late = switch(election).leaving(shard, 0);
        if !late.is_empty() && !shard.stopping.is_closed() && switch(election).try_begin_change() {
            let is_removed = propose_removal(election, late).await;
            switch(election).altering.set(false);
            if !is_removed {
                shard.sleep(REMOVAL_RETRY).await;
            }
        }
        trim_epochs(election).await;
    }
}

/// How long a member may keep acknowledgements waiting.
fn delay_limit(config: &BrokerConfig) -> Duration {
    Duration::from_millis((config.slave_timeout_ms / 2).max(config.ha_not_caught_up_ms / 10))
}

/// Has members removed that keep acknowledgements waiting, early enough for the waiting sends to succeed.
async fn watch_delays(election: &'static Election) {
    let shard = &election.shard;
    let switch = switch(election);
    while !shard.stopping.is_closed() {
        shard.sleep(delays::SAMPLE).await;
        let config = shard.config();
        let mut awaited = switch.joining.borrow().counted(&switch.view.borrow().set, switch.replicas.id);
        // Acknowledgements wait for single members only with `allAckInSyncStateSet`.
        awaited.retain(|id| config.all_in_sync() && (config.shrink_on_disconnect || ack_of(election, *id).is_some()));
        let written = shard.marks.written.load(Ordering::Acquire);
        switch.delays.borrow_mut().sample(&awaited, |id| ack_of(election, id), written, delay_limit(&config));
        if awaited.iter().any(|id| switch.delays.borrow().is_slow(*id)) {
            switch.departed.set();
            switch.reported.set(); // ends the wait for a joining replica
        }
        consider_all(election);
    }
}

/// Offers to resign while too few members follow this master, because the others may still reach each other. Requires
/// `allAckInSyncStateSet`, since only then do they have every acknowledged message.
async fn resign_if_cut_off(election: &Election) {
    let shard = &election.shard;
    let mut seconds = 0;
    while !shard.stopping.is_closed() {
        let config = shard.config();
        let members = switch(election).view.borrow().set.len() as u32;
        let following = shard.marks.in_sync().min(members - switch(election).stalled_members(delay_limit(&config)));
        let is_cut_off = config.all_in_sync() && config.too_few(following) && !config.too_few(members);
        seconds = if is_cut_off { seconds + 1 } else { 0 };
        if seconds > CUT_OFF_SECONDS {
            warn!("too few members of the SyncStateSet follow this master; offering to resign");
            switch(election).replicas.resign().await;
            seconds = 0;
        }
        shard.sleep(Duration::from_secs(1)).await;
    }
}

/// Whether every connected member has the log up to `end`.
pub(crate) fn members_have(election: &Election, end: u64) -> bool {
    switch(election).view.borrow().set.iter().all(|id| ack_of(election, *id).is_none_or(|acked| acked >= end))
}

/// Asks the controller to remove the members `late`, however few remain. Waits for a change that is in progress.
pub(super) async fn leave(election: &Election, late: BTreeSet<i64>) {
    if poll::until(JOIN_WAIT, || switch(election).try_begin_change()).await {
        propose_removal(election, late).await;
        switch(election).altering.set(false);
    }
}

/// Returns whether the controller has removed the members `late`.
async fn propose_removal(election: &Election, late: BTreeSet<i64>) -> bool {
    let switch = switch(election);
    let without = switch.change(|set| set - &late);
    // Acknowledgements keep waiting for the lagging members until the controller approves.
    match switch.replicas.alter(without).await {
        Ok(view) => {
            // `Ok` does not mean that the change was applied: the controller may have refused it, for example after an
            // election. So check the returned set.
            let is_removed = view.epoch == switch.replicas.first.epoch && view.set.is_disjoint(&late);
            if is_removed {
                info!(?late, set = ?view.set, "removed lagging replicas from the SyncStateSet");
            }
            switch.apply_view(election, view);
            replication(election).update_replicated();
            is_removed
        }
        Err(e) => {
            warn!(?late, error = %e, "failed to remove lagging replicas from the SyncStateSet");
            false
        }
    }
}

/// Considers the replicas whose last report came at a time when they could not join.
fn consider_all(election: &'static Election) {
    let slaves = replication(election).slaves.borrow().clone();
    slaves.iter().filter(|slave| slave.next.get().is_some()).for_each(|slave| consider(election, slave));
}

/// Handles a replica's offset report: if it has caught up and is not a member, starts adding it to the SyncStateSet.
pub(crate) fn consider(election: &'static Election, slave: &Slave) {
    let shard = &election.shard;
    let switch = switch(election);
    let Some(id) = slave.replica.get() else { return };
    let is_member = switch.view.borrow().set.contains(&id);
    // A lagging member that could not be removed may have caught up.
    if is_member && (shard.marks.in_sync() as usize) < switch.view.borrow().set.len() {
        switch.count_in_sync(shard);
    }
    if !slave.learner.get() && switch.qualifying.borrow_mut().remove(&id) {
        standing::publish(election);
    }
    if slave.learner.get() || is_member || switch.altering.get() {
        return;
    }
    // A replica that was slow must first keep up for a while, unless sends are refused for want of it.
    if switch.delays.borrow().is_on_probation(id) && !shard.config.borrow().too_few(shard.marks.in_sync()) {
        return;
    }
    let is_near = switch.caught_up.borrow().get(&id).is_some_and(|at| at.elapsed() < JOIN_LAG_MAX);
    if !is_near || slave.next.get().is_none() || slave.confirmed(shard) < switch.epoch_start() {
        return;
    }
    switch.altering.set(true);
    spawn_local(async move {
        join(election, id).await;
        let switch = self::switch(election);
        switch.altering.set(false);
    })
    .detach();
}

/// Adds a replica in three steps: acknowledgements begin to wait for it, it catches up with those that did not, and the
/// controller is asked. So it is never a member without every acknowledged message. The caller has set `altering`.
async fn join(election: &Election, id: i64) {
    let shard = &election.shard;
    let switch = switch(election);
    switch.joining.borrow_mut().begin(id);
    switch.renew_lease(shard);
    replication(election).update_replicated();
    // Read the log's end on the writer's shard. Every later acknowledgement waits for the joining replica too, so the
    // replica has all acknowledged messages once it reaches this offset.
    let floor = shard.run_on(shard.writer_shard, |s| async move { s.marks.written.load(Ordering::Acquire) });
    let Some(floor) = floor.await else { return };
    let has_all = async {
        while ack_of(election, id).is_some_and(|acked| acked < floor) {
            if switch.delays.borrow().is_slow(id) {
                return false;
            }
            switch.reported.wait().await;
        }
        ack_of(election, id).is_some()
    };
    let has_all = timeout(JOIN_WAIT, has_all).await.unwrap_or(false);
    // A newer set that settles an earlier proposal of this replica also ends the wait for it. Messages beyond `floor`
    // may then have been acknowledged without it, so it must start again.
    let is_awaited = || switch.joining.borrow().counted(&switch.view.borrow().set, switch.replicas.id).contains(&id);
    if !has_all || !is_awaited() {
        switch.joining.borrow_mut().give_up(id);
        debug!(id, "a replica fell behind before it was proposed for the SyncStateSet");
        replication(election).update_replicated();
        return;
    }
    let late = switch.leaving(shard, 1);
    let with = switch.change(|set| &(set - &late) | &BTreeSet::from([id]));
    switch.joining.borrow_mut().propose(id, with.of);
    match switch.replicas.alter(with).await {
        Ok(view) => {
            // `Ok` is also returned for a refused change, so check the returned set.
            if view.epoch == switch.replicas.first.epoch && view.set.contains(&id) {
                info!(id, set = ?view.set, "added a caught-up replica to the SyncStateSet");
            }
            switch.joining.borrow_mut().answered(id);
            switch.apply_view(election, view);
        }
        Err(AlterError::NotMade(e)) => {
            warn!(id, error = e, "failed to add a caught-up replica to the SyncStateSet");
            switch.joining.borrow_mut().answered(id);
            replication(election).update_replicated();
            sleep(JOIN_WAIT).await;
        }
        // The replica may still become a member. Acknowledgements wait for it until a newer set shows the outcome, and
        // a later report proposes it again.
        Err(AlterError::Unknown(e)) => {
            warn!(id, error = e, "outcome of adding a replica to the SyncStateSet is unknown");
            sleep(JOIN_WAIT).await;
        }
        Err(AlterError::Stopping) => return,
    }
    replication(election).update_replicated();
}

/// The offset up to which a replica has this log; `None` if it is not connected.
pub(super) fn ack_of(election: &Election, id: i64) -> Option<u64> {
    let slaves = replication(election).slaves.borrow();
    slaves.iter().filter(|slave| slave.replica.get() == Some(id)).map(|slave| slave.confirmed(&election.shard)).max()
}

/// Drops the epochs whose data retention has deleted, and saves the epoch file.
async fn trim_epochs(election: &Election) {
    switch(election).edit_epochs(|epochs| epochs.trim(election.shard.marks.min().0));
    if let Err(e) = switch(election).save_epochs(&election.shard).await {
        warn!(error = %e, "failed to save the epoch file");
    }
}

fn replication(election: &Election) -> &Replication {
    election.replication.local()
}

pub(crate) fn switch(election: &Election) -> &ControllerModeState {
    replication(election).switch.as_ref().expect("in controller mode")
}
