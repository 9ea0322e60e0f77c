//! The model of a broker group: the brokers with their logs, the controller, and SyncStateSet changes in flight to it.
//! Decisions are made by production code: the controller's `State`, its election, `Epochs` and the rules in `in_sync`.
//! Data transfer, time, the lease and a replica's standing are modelled.
use crate::lease::Lease;
use crate::rules::{Rule, Rules, Scope};
use crate::standing::{self, Standing};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uringmq_controller::elect::{self, Alive};
use uringmq_controller::state::{ChangeRequest, Group, State};
use uringmq_proto::epochs::Epochs;
use uringmq_proto::in_sync::{self, ALONE, Change, Joining, SyncStateVersion};

pub(crate) const NAME: &str = "g";

/// A record is modelled as a unique number. Its index in the log is its offset.
pub(crate) type Record = u8;

/// A modelled broker. Its id is its index in [`World::brokers`] plus 1.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Broker {
    pub role: Role,
    pub log: Vec<Record>,
    /// The number of records on stable storage. All brokers run with SYNC_FLUSH.
    pub synced: usize,
    /// The epoch file. Every change is durable at once.
    pub epochs: Epochs,
    pub standing: Standing,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// The broker is down or has no role yet. `own` is the last epoch of its log before the crash, or one that it
    /// declines.
    Starting {
        own: Option<i32>,
    },
    /// A slave, which refuses masters of an epoch older than `seen`.
    Slave {
        seen: i32,
    },
    Master(Box<Master>),
}

/// A master's in-memory state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Master {
    pub epoch: i32,
    pub stamp: SyncStateVersion,
    pub set: BTreeSet<i64>,
    pub joining: Joining,
    pub unanswered: Option<SyncStateVersion>,
    /// The SyncStateSet change whose response the master awaits.
    pub pending: Option<Change>,
    /// Controller state that the agent thread has received, but the master has not applied yet.
    pub polled: Option<(SyncStateVersion, BTreeSet<i64>)>,
    /// The confirmed log offset of each connected replica.
    pub confirmed: BTreeMap<i64, u64>,
    /// The log offset up to which the other replicas that count have confirmed the log, or `ALONE` if there are none.
    pub watermark: u64,
    /// The highest log offset that has been both below the watermark and synced.
    pub visible: u64,
    /// The log's end when the broker became master. It acknowledges only writes from there on.
    pub began: u64,
    pub lease: Lease,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub brokers: Vec<Broker>,
    pub controller: Arc<State>,
    /// SyncStateSet changes in flight to the controller, with the sender's id. They arrive in any order, arbitrarily
    /// late, or never.
    pub requests: BTreeSet<(i64, Change)>,
    /// The acknowledged records, indexed by log offset.
    pub acked: Vec<Record>,
    /// Two different records were acknowledged at the same offset.
    pub conflict: bool,
    /// A disk has lost synced records.
    pub damaged: bool,
    /// The broker that lacks data other than the end of its log.
    pub incomplete: Option<i64>,
    /// That broker has won an election against a verified member.
    pub is_misled: bool,
    pub written: u8,
    pub crashes: u8,
    pub changes: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Write(i64),
    /// The broker syncs its log. A slave also reports the new offset to its master.
    Sync(i64),
    Connect(i64, i64),
    Disconnect(i64, i64),
    /// The slave (first id) copies one record from the master (second id).
    Copy(i64, i64),
    /// The process is killed but the machine stays up, so unsynced records survive.
    Kill(i64),
    PowerCut(i64),
    /// The broker crashes and keeps only this many records, although it had synced more.
    LoseEnd(i64, usize),
    /// A learner has caught up, copies what is outside the log, and becomes a candidate for the set.
    Qualify(i64),
    /// The controller loses the master's heartbeats, through a crash or a partition, and sees only the listed brokers
    /// alive. It does not wait for the master's lease to end.
    MasterLost(Vec<i64>),
    /// The group has no master. The listed brokers are alive, and the first requests an election.
    Elect(Vec<i64>),
    /// The broker adopts the role that the controller assigned, by a graceful restart if it had another role.
    TakeRole(i64),
    /// The restarted broker reaches no controller, and becomes a slave.
    Resume(i64),
    /// The master (first id) stops serving, and has the member (second id) elected.
    HandOver(i64, i64),
    Join(i64, i64),
    Leave(i64, i64),
    /// The controller processes a SyncStateSet change. The flag says whether the response reaches the master.
    Handle(i64, Change, bool),
    /// The master's pending SyncStateSet change times out.
    TimeOut(i64),
    /// The master's agent polls the controller. With `Take`, the master applies the result.
    Ask(i64),
    Take(i64),
    /// The controller processes a request that renews the lease. With `RenewLease`, the response arrives.
    RequestLease(i64),
    RenewLease(i64),
    Tick,
}

impl World {
    /// Creates `count` brokers with one record each. Broker 1 is master in epoch 1, and `members` are connected and in
    /// the SyncStateSet.
    pub(crate) fn new(count: usize, members: &[i64], rules: &Rules) -> Self {
        let mut state = State::default();
        for id in 1..=count as i64 {
            let (cluster, check_code) = (String::new(), String::new());
            state.apply(&ChangeRequest::ApplyBrokerId { cluster, group: NAME.into(), id, check_code });
        }
        let elect = ChangeRequest::Elect {
            group: NAME.into(),
            by: Some(1),
            designate: false,
            unclean: false,
            alive: Vec::new(),
        };
        state.apply(&elect);
        let set: BTreeSet<i64> = members.iter().copied().collect();
        if set.len() > 1 {
            let (master, master_epoch, set_epoch) = (1, 1, 1);
            let alive = set.clone();
            let req = ChangeRequest::AlterSyncStateSet {
                group: NAME.into(),
                master,
                master_epoch,
                set: set.clone(),
                set_epoch,
                alive,
            };
            assert_eq!(state.apply(&req).refusal, None);
        }
        let mut epochs = Epochs::default();
        epochs.lead(1, 0);
        let slave = |id| {
            let is_new = rules.scope == Scope::Standing && !set.contains(&id);
            let standing = Standing { unverified: is_new, lacks_older_data: is_new, learns_until: None };
            Broker { role: Role::Slave { seen: 1 }, log: vec![0], synced: 1, epochs: epochs.clone(), standing }
        };
        let mut world = World {
            brokers: (1..=count as i64).map(slave).collect(),
            controller: Arc::new(state),
            requests: BTreeSet::new(),
            acked: vec![0],
            conflict: false,
            damaged: false,
            incomplete: None,
            is_misled: false,
            written: 0,
            crashes: 0,
            changes: 0,
        };
        world.lead(1);
        let connected = set.into_iter().filter(|id| *id != 1).map(|id| (id, 1));
        world.master_mut(1).expect("leads").confirmed = connected.collect();
        world.update_leases(rules);
        world
    }

    pub(crate) fn group(&self) -> &Group {
        self.controller.group(NAME).expect("from the beginning")
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = i64> + use<> {
        1..=self.brokers.len() as i64
    }

    pub(crate) fn broker(&self, id: i64) -> &Broker {
        &self.brokers[id as usize - 1]
    }

    fn broker_mut(&mut self, id: i64) -> &mut Broker {
        &mut self.brokers[id as usize - 1]
    }

    pub(crate) fn master(&self, id: i64) -> Option<&Master> {
        match &self.broker(id).role {
            Role::Master(master) => Some(master),
            _ => None,
        }
    }

    fn master_mut(&mut self, id: i64) -> Option<&mut Master> {
        match &mut self.broker_mut(id).role {
            Role::Master(master) => Some(master),
            _ => None,
        }
    }

    fn masters_mut(&mut self) -> impl Iterator<Item = &mut Master> {
        self.brokers.iter_mut().filter_map(|broker| match &mut broker.role {
            Role::Master(master) => Some(&mut **master),
            _ => None,
        })
    }

    /// Returns the controller's current epochs and SyncStateSet.
    fn view(&self) -> (SyncStateVersion, BTreeSet<i64>) {
        (self.stamp(), self.group().sync_state_set.clone())
    }

    fn stamp(&self) -> SyncStateVersion {
        let group = self.group();
        SyncStateVersion { epoch: group.master_epoch, set_epoch: group.sync_state_set_epoch }
    }

    /// Whether the controller lists broker `id` as master.
    fn leads(&self, id: i64) -> bool {
        self.group().master == Some(id)
    }

    /// Whether the restarted broker `id` is still listed as master of the epoch that it led before.
    pub(crate) fn awaits_new_epoch(&self, id: i64, rules: &Rules) -> bool {
        let Role::Starting { own } = self.broker(id).role else { return false };
        self.leads(id) && !rules.may_lead(own, self.group().master_epoch)
    }

    /// Whether the controller has assigned broker `id` a role other than its current one.
    pub(crate) fn has_other_role(&self, id: i64, rules: &Rules) -> bool {
        let group = self.group();
        match &self.broker(id).role {
            Role::Starting { .. } => group.master.is_some() && !self.awaits_new_epoch(id, rules),
            Role::Slave { .. } => self.leads(id),
            Role::Master(master) => !self.leads(id) || group.master_epoch != master.epoch,
        }
    }

    /// Whether broker `id` runs as master in the controller's current epoch.
    pub(crate) fn is_current_master(&self, id: i64) -> bool {
        self.leads(id) && self.master(id).is_some_and(|master| master.epoch == self.group().master_epoch)
    }

    /// Whether broker `id` is the only member of the SyncStateSet, or a change in flight could make it so.
    pub(crate) fn may_be_only_member(&self, id: i64) -> bool {
        let proposed = self.requests.iter().map(|(_, change)| &change.set);
        proposed.chain([&self.group().sync_state_set]).any(|set| set.iter().eq([&id]))
    }

    /// Whether broker `id` is a master that accepts sends and changes.
    pub(crate) fn holds_lease(&self, id: i64, rules: &Rules) -> bool {
        let Some(master) = self.master(id) else { return false };
        if rules.scope != Scope::Lease || !rules.has(Rule::Lease) {
            return true;
        }
        if master.stamp.epoch > master.epoch && rules.has(Rule::LeaseOfEpoch) {
            return false;
        }
        let joining = if rules.has(Rule::JoiningReport) { &master.joining } else { &Joining::default() };
        master.lease.is_from_controller() || master.lease.is_from_members(&joining.counted(&master.set, id), rules)
    }

    // -- state transitions

    /// Applies `action` under `rules`. The action must be enabled in this state.
    pub(crate) fn step(&mut self, action: &Action, rules: &Rules) {
        match action {
            Action::Write(id) => {
                self.written += 1;
                let record = self.written;
                self.broker_mut(*id).log.push(record);
            }
            Action::Sync(id) => self.sync(*id),
            Action::Connect(slave, master) => self.connect(*slave, *master, rules),
            Action::Disconnect(slave, _) => self.disconnect_all(*slave),
            Action::Copy(slave, master) => self.copy(*slave, *master),
            Action::Kill(id) => self.crash(*id, self.broker(*id).log.len(), rules),
            Action::PowerCut(id) => self.crash(*id, self.broker(*id).synced, rules),
            Action::LoseEnd(id, kept) => {
                self.damaged = true;
                self.crash(*id, *kept, rules);
            }
            Action::Qualify(id) => self.broker_mut(*id).standing = Standing::default(),
            Action::MasterLost(living) => self.elect(None, living, rules),
            Action::Elect(living) => self.elect(living.first().copied(), living, rules),
            Action::TakeRole(id) => self.take_role(*id, rules),
            Action::Resume(id) => self.resume(*id, rules),
            Action::HandOver(master, id) => {
                self.elect(Some(*master), &[*id], rules);
                self.take_role(*master, rules);
            }
            Action::Join(master, id) => self.propose(*master, Some(*id), None, rules),
            Action::Leave(master, id) => self.propose(*master, None, Some(*id), rules),
            Action::Handle(sender, change, answered) => self.handle(*sender, change, *answered, rules),
            Action::TimeOut(id) => self.time_out(*id, rules),
            Action::Ask(id) => {
                let view = self.view();
                self.master_mut(*id).expect("leads").polled = Some(view);
            }
            Action::Take(id) => {
                let master = self.master_mut(*id).expect("leads");
                let (stamp, set) = master.polled.take().expect("polled");
                master.renew(stamp, set, rules);
            }
            Action::RequestLease(id) => self.master_mut(*id).expect("leads").lease.request(),
            Action::RenewLease(id) => self.master_mut(*id).expect("leads").lease.renew(rules),
            Action::Tick => self.masters_mut().for_each(|master| master.lease.tick(rules)),
        }
        self.update_leases(rules);
        for id in self.ids() {
            self.settle(id, rules);
        }
        self.normalize(rules);
    }

    /// Drops state that cannot affect the future, so that the checker merges equivalent states.
    fn normalize(&mut self, rules: &Rules) {
        let now = self.stamp();
        // The controller's epochs never decrease, so a change based on older epochs will always be refused.
        self.requests.retain(|(_, change)| change.of >= now);
        for id in self.ids() {
            let is_learner = self.broker(id).standing.learns_until.is_some();
            if is_learner && !self.masters_mut().any(|master| master.confirmed.contains_key(&id)) {
                self.broker_mut(id).standing.learns_until = None;
            }
            let Some(master) = self.master_mut(id) else { continue };
            if in_sync::is_settled(master.unanswered, master.stamp) {
                master.unanswered = None;
            }
            if rules.has(Rule::NewestView) && master.polled.as_ref().is_some_and(|(stamp, _)| *stamp <= master.stamp) {
                master.polled = None;
            }
        }
    }

    /// A connected slave reports all the time, which gives its master the longest possible lease.
    fn update_leases(&mut self, rules: &Rules) {
        if rules.scope != Scope::Lease {
            return;
        }
        let newest = self.masters_mut().map(|master| master.epoch).max();
        for master in self.masters_mut() {
            master.confirmed.keys().for_each(|slave| master.lease.record_report(*slave));
            if Some(master.epoch) < newest {
                master.lease.record_successor();
            }
        }
    }

    fn crash(&mut self, id: i64, kept: usize, rules: &Rules) {
        self.crashes += 1;
        self.disconnect_all(id);
        let has_inherited = rules.inherits && self.leads(id) && self.group().sync_state_set.len() > 1;
        let declined = (has_inherited && rules.has(Rule::Declining)).then_some(self.group().master_epoch);
        let broker = self.broker_mut(id);
        broker.role = Role::Starting { own: declined.or(broker.epochs.last().map(|last| last.epoch)) };
        broker.log.truncate(kept);
        broker.synced = broker.synced.min(kept);
        broker.standing.unverified = rules.scope == Scope::Standing;
        broker.standing.lacks_older_data |= kept == 0;
    }

    fn sync(&mut self, id: i64) {
        let broker = self.broker_mut(id);
        broker.synced = broker.log.len();
        let end = broker.synced as u64;
        for master in self.ids() {
            if let Some(confirmed) = self.master_mut(master).and_then(|master| master.confirmed.get_mut(&id)) {
                *confirmed = end;
            }
        }
    }

    /// Connects a slave, after truncating its log to the prefix that it shares with the master according to their
    /// epochs.
    fn connect(&mut self, slave: i64, master: i64, rules: &Rules) {
        let there = self.broker(master);
        let (epochs, end, epoch) =
            (there.epochs.clone(), there.log.len() as u64, self.master(master).expect("leads").epoch);
        let broker = self.broker_mut(slave);
        broker.role = Role::Slave { seen: epoch };
        if rules.has(Rule::Truncation) {
            let own = broker.log.len() as u64;
            let point = if own == 0 { Some(0) } else { broker.epochs.common_prefix_end(own, &epochs, end) };
            let Some(point) = point else { return };
            broker.log.truncate(point as usize);
            broker.epochs.cut(point);
            broker.synced = broker.synced.min(point as usize);
        }
        // A real slave starts as a learner even if it is verified. The model omits that, because it only causes a
        // delay.
        if broker.standing.unverified {
            broker.standing.learns_until = Some(if rules.has(Rule::CaughtUp) { end as usize } else { 0 });
        }
        let confirmed = (broker.synced as u64).min(end);
        self.disconnect_all(slave);
        self.master_mut(master).expect("leads").confirmed.insert(slave, confirmed);
    }

    fn copy(&mut self, slave: i64, master: i64) {
        let at = self.broker(slave).log.len();
        let there = self.broker(master);
        let (record, epoch) = (there.log[at], there.epochs.of(at as u64).expect("a master has begun its epoch").0);
        let broker = self.broker_mut(slave);
        if broker.epochs.last().is_none_or(|last| last.epoch < epoch.epoch) {
            broker.epochs.begin(epoch.epoch, epoch.start);
        }
        broker.log.push(record);
    }

    fn disconnect_all(&mut self, slave: i64) {
        for id in self.ids() {
            if let Some(master) = self.master_mut(id) {
                master.confirmed.remove(&slave);
            }
        }
    }

    fn elect(&mut self, by: Option<i64>, living: &[i64], rules: &Rules) {
        let heartbeat = |&id: &i64| {
            let (mut epochs, end) = (self.broker(id).epochs.clone(), self.broker(id).log.len());
            epochs.cut(end as u64);
            let newest = epochs.last().map_or(0, |last| last.epoch);
            let end = if self.broker(id).standing.lacks_older_data { 0 } else { end };
            let (epoch, max_offset) = if rules.has(Rule::LongestLog) { (newest, end as i64) } else { (-1, -1) };
            Alive { id, epoch, max_offset, priority: 0 }
        };
        let (mut alive, is_unverified) =
            (living.iter().map(heartbeat).collect(), |id| self.broker(id).standing.unverified);
        let is_substitute = rules.scope == Scope::Standing
            && standing::keep_candidates(self.group(), &mut alive, is_unverified, self.incomplete, rules);
        let unclean = is_substitute || !rules.has(Rule::CleanElection);
        let before = self.group().clone();
        let is_good = |id| before.sync_state_set.contains(&id) && !is_unverified(id) && self.incomplete != Some(id);
        let has_good_member = living.iter().copied().any(is_good);
        self.apply(&ChangeRequest::Elect { group: NAME.into(), by, designate: false, unclean, alive });
        self.is_misled |= has_good_member && self.incomplete.is_some_and(|id| self.leads(id));
        if rules.inherits && rules.has(Rule::Inheritance) {
            self.inherit(&before, rules);
        }
    }

    fn inherit(&mut self, before: &Group, rules: &Rules) {
        let Some((set, winner)) = elect::inherited_set(before, self.group()).zip(self.group().master) else { return };
        let change = Change { set, of: self.stamp() };
        if rules.has(Rule::AtomicElection) {
            self.handle(winner, &change, false, rules);
        } else {
            self.requests.insert((winner, change));
        }
    }

    fn resume(&mut self, id: i64, rules: &Rules) {
        let broker = self.broker_mut(id);
        let own = if rules.has(Rule::ResumedEpoch) { broker.epochs.last() } else { None };
        broker.role = Role::Slave { seen: own.map_or(0, |last| last.epoch) };
        broker.epochs.cut(broker.log.len() as u64);
    }

    /// Applies a request to the controller. Clones the shared state only if the request changes it.
    fn apply(&mut self, req: &ChangeRequest) {
        if self.controller.judge(req).changes() {
            Arc::make_mut(&mut self.controller).apply(req);
        }
    }

    fn take_role(&mut self, id: i64, rules: &Rules) {
        self.disconnect_all(id);
        let leads = self.leads(id);
        let epoch = self.group().master_epoch;
        let broker = self.broker_mut(id);
        if matches!(broker.role, Role::Master(_) | Role::Slave { .. }) {
            broker.synced = broker.log.len(); // a graceful shutdown syncs the log
        }
        let end = broker.log.len() as u64;
        if !leads {
            broker.epochs.cut(end);
            broker.role = Role::Slave { seen: epoch };
            return;
        }
        if rules.restarts_epoch(&broker.epochs, epoch) {
            let older = broker.epochs.entries().iter().filter(|entry| entry.epoch < epoch).copied();
            broker.epochs = Epochs::new(older.collect::<Vec<_>>()).expect("a prefix of valid epochs");
        }
        broker.epochs.lead(epoch, end);
        broker.standing.unverified = false;
        self.lead(id);
    }

    /// Makes broker `id` a master, with fresh in-memory state.
    fn lead(&mut self, id: i64) {
        let (stamp, set) = self.view();
        let end = self.broker(id).log.len() as u64;
        self.broker_mut(id).role = Role::Master(Box::new(Master {
            epoch: stamp.epoch,
            stamp,
            set,
            joining: Joining::default(),
            unanswered: None,
            pending: None,
            polled: None,
            confirmed: BTreeMap::new(),
            watermark: end,
            visible: end,
            began: end,
            lease: Lease::granted(),
        }));
    }

    fn propose(&mut self, id: i64, joins: Option<i64>, leaves: Option<i64>, rules: &Rules) {
        self.changes += 1;
        let master = self.master_mut(id).expect("leads");
        let mut set = master.set.clone();
        set.extend(joins);
        set.retain(|one| Some(*one) != leaves);
        let of = match (rules.has(Rule::EpochsOfTheSet), &master.polled) {
            (false, Some((newest, _))) => *newest,
            _ => SyncStateVersion { epoch: master.epoch, ..master.stamp },
        };
        if let Some(joins) = joins {
            master.joining.propose(joins, of);
        }
        let change = Change { set, of };
        master.pending = Some(change.clone());
        self.requests.insert((id, change));
    }

    fn handle(&mut self, sender: i64, change: &Change, answered: bool, rules: &Rules) {
        self.requests.remove(&(sender, change.clone()));
        let req = ChangeRequest::AlterSyncStateSet {
            group: NAME.into(),
            master: sender,
            master_epoch: change.of.epoch,
            set: change.set.clone(),
            set_epoch: change.of.set_epoch,
            alive: self.ids().collect(), // the controller may still consider every broker alive
        };
        self.apply(&req);
        let (stamp, set) = self.view();
        let Some(master) = self.master_mut(sender).filter(|master| answered && master.pending.as_ref() == Some(change))
        else {
            return;
        };
        master.pending = None;
        master.renew(stamp, set, rules);
        if in_sync::is_settled(master.unanswered, stamp) {
            change.set.iter().for_each(|id| master.joining.answered(*id));
        }
    }

    fn time_out(&mut self, id: i64, rules: &Rules) {
        let (stamp, set) = self.view();
        let master = self.master_mut(id).expect("leads");
        let change = master.pending.take().expect("a change is pending");
        master.unanswered = master.unanswered.max(Some(change.of));
        master.renew(stamp, set, rules);
        if !rules.has(Rule::CertainOutcome) {
            change.set.iter().for_each(|id| master.joining.answered(*id));
        }
    }

    /// Updates the master's replicated watermark, and acknowledges the records below it.
    fn settle(&mut self, id: i64, rules: &Rules) {
        let synced = self.broker(id).synced as u64;
        let Some(master) = self.master_mut(id) else { return };
        let counted = master.joining.counted(&master.set, id);
        let confirmed = counted.iter().map(|one| master.confirmed.get(one).copied());
        let lowest = match master.stamp.epoch == master.epoch {
            true if !rules.has(Rule::Confirmations) || rules.scope == Scope::HandOver => Some(ALONE),
            true if rules.has(Rule::AbsentCount) => in_sync::lowest(confirmed),
            true => in_sync::lowest(confirmed.filter(Option::is_some)),
            false => None,
        };
        master.watermark = in_sync::next_confirm_offset(master.watermark, lowest, master.visible);
        let end = master.watermark.min(synced);
        master.visible = master.visible.max(end);
        // Once the watermark passes the offset where this master began, all members have the earlier records, so those
        // count as acknowledged too.
        let end = if master.watermark > master.began { end } else { 0 };
        let promised = &self.brokers[id as usize - 1].log[..end as usize];
        for (at, record) in promised.iter().copied().enumerate() {
            match self.acked.get(at) {
                None => self.acked.push(record),
                Some(before) => self.conflict |= *before != record,
            }
        }
    }
}

impl Master {
    fn renew(&mut self, stamp: SyncStateVersion, set: BTreeSet<i64>, rules: &Rules) {
        if stamp < self.stamp && rules.has(Rule::NewestView) {
            return;
        }
        (self.stamp, self.set) = (stamp, set);
        self.joining.settle(stamp);
    }

    /// Whether this master acknowledges without waiting for any other replica.
    pub(crate) fn is_alone(&self) -> bool {
        self.watermark == ALONE
    }
}
