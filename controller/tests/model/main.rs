//! Model checking of elections, epochs, truncation and the lease. The search covers every interleaving of writes,
//! replication, kills, power failures, and lost or delayed requests within the bounds below. With all rules intact, no
//! acknowledged write is lost. With any one rule broken, the search finds a violation of the property that it protects.

mod lead;
mod lease;
mod rules;
mod standing;
mod world;

use rules::{Rule, Rules, Scope};
use stateright::{Checker, HasDiscoveries, Model, Path, Property};
use world::{Action, Role, World};

/// The initial broker group, and the bounds on writes, crashes, SyncStateSet changes and epochs in one search.
#[derive(Clone, Copy, Debug)]
struct Search {
    rules: Rules,
    brokers: usize,
    members: &'static [i64],
    records: u8,
    crashes: u8,
    changes: u8,
    epochs: i32,
    incomplete: Option<i64>,
    /// Whether a broker may restart as a slave without the controller.
    resumes: bool,
}

impl Search {
    fn of_master(&self, world: &World, id: i64, actions: &mut Vec<Action>) {
        let (broker, Some(master)) = (world.broker(id), world.master(id)) else { return };
        if master.lease.is_requested() {
            actions.push(Action::RenewLease(id));
        } else if self.rules.scope == Scope::Lease
            && (world.is_current_master(id) || !self.rules.has(Rule::NamedMaster))
        {
            actions.push(Action::RequestLease(id));
        }
        if world.written < self.records && world.holds_lease(id, &self.rules) {
            actions.push(Action::Write(id));
        }
        for other in world.ids().filter(|other| *other != id) {
            let connected = master.confirmed.contains_key(&other);
            if connected {
                actions.push(Action::Disconnect(other, id));
                if world.broker(other).log.len() < broker.log.len() {
                    actions.push(Action::Copy(other, id));
                }
            } else if matches!(world.broker(other).role, Role::Slave { seen } if seen <= master.epoch) {
                actions.push(Action::Connect(other, id));
            }
            if world.changes < self.changes && master.pending.is_none() {
                let end = if self.rules.has(Rule::HasAll) { broker.log.len() as u64 } else { 0 };
                let begun = broker.epochs.last().map_or(0, |last| last.start);
                let has_all = master.confirmed.get(&other).is_some_and(|confirmed| *confirmed >= end.max(begun));
                let is_learner = world.broker(other).standing.learns_until.is_some() && self.rules.has(Rule::Learner);
                match master.set.contains(&other) {
                    true => actions.push(Action::Leave(id, other)),
                    false if has_all && !is_learner => actions.push(Action::Join(id, other)),
                    false => {}
                }
            }
        }
        if master.pending.is_some() {
            actions.push(Action::TimeOut(id));
        }
        match master.polled {
            Some(_) => actions.push(Action::Take(id)),
            None if self.is_behind(world, id) => actions.push(Action::Ask(id)),
            // A poll that returns nothing new matters only if a stale view can overwrite a newer one.
            None if master.pending.is_some() && !self.rules.has(Rule::NewestView) => actions.push(Action::Ask(id)),
            None => {}
        }
    }

    fn elections(&self, world: &World, actions: &mut Vec<Action>) {
        let master = world.group().master;
        if self.rules.scope == Scope::HandOver {
            return self.hand_overs(world, actions);
        }
        // Unless logs are compared, any member can win, so elections with one live broker already cover every outcome.
        let most = if self.rules.scope == Scope::Standing { self.brokers as u32 } else { 1 };
        for bits in (0..1_u32 << self.brokers).filter(|bits| bits.count_ones() <= most) {
            let living = Vec::from_iter(world.ids().filter(|id| bits >> (id - 1) & 1 == 1));
            match master {
                Some(id) if !living.contains(&id) => actions.push(Action::MasterLost(living)),
                None if !living.is_empty() => actions.push(Action::Elect(living)),
                _ => {}
            }
        }
    }

    fn hand_overs(&self, world: &World, actions: &mut Vec<Action>) {
        let Some(id) = world.ids().find(|id| world.is_current_master(*id)) else { return };
        let end = if self.rules.has(Rule::WholeLog) { world.broker(id).log.len() as u64 } else { 0 };
        for (other, confirmed) in &world.master(id).expect("leads").confirmed {
            if *confirmed >= end && world.group().sync_state_set.contains(other) {
                actions.push(Action::HandOver(id, *other));
            }
        }
    }

    fn of_standing(&self, world: &World, id: i64, actions: &mut Vec<Action>) {
        let broker = world.broker(id);
        let copied = if self.rules.has(Rule::SyncedCopy) { broker.synced } else { broker.log.len() };
        if broker.standing.learns_until.is_some_and(|end| copied >= end) {
            actions.push(Action::Qualify(id));
        }
        let is_spared = world.may_be_only_member(id) && self.rules.has(Rule::SecondCopy);
        if world.crashes < self.crashes && !world.damaged && !is_spared {
            actions.extend((0..broker.synced).map(|kept| Action::LoseEnd(id, kept)));
        }
    }

    fn is_behind(&self, world: &World, id: i64) -> bool {
        let (group, master) = (world.group(), world.master(id).expect("leads"));
        (group.master_epoch, group.sync_state_set_epoch) != (master.stamp.epoch, master.stamp.set_epoch)
    }
}

impl Model for Search {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World { incomplete: self.incomplete, ..World::new(self.brokers, self.members, &self.rules) }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.group().master_epoch < self.epochs {
            self.elections(world, actions);
        }
        match self.rules.scope {
            Scope::Logs | Scope::HandOver => {}
            Scope::Standing => world.ids().for_each(|id| self.of_standing(world, id, actions)),
            Scope::Lease => actions.push(Action::Tick),
        }
        for id in world.ids() {
            let broker = world.broker(id);
            let unsynced = broker.synced < broker.log.len();
            let starts = matches!(broker.role, Role::Starting { .. });
            if unsynced && !starts {
                actions.push(Action::Sync(id));
            }
            if world.crashes < self.crashes {
                if !starts {
                    actions.push(Action::Kill(id));
                }
                if unsynced {
                    actions.push(Action::PowerCut(id));
                }
            }
            if starts && self.resumes && !world.awaits_new_epoch(id, &self.rules) {
                actions.push(Action::Resume(id));
            }
            if world.has_other_role(id, &self.rules) {
                actions.push(Action::TakeRole(id));
            }
            self.of_master(world, id, actions);
        }
        for (sender, change) in &world.requests {
            actions.push(Action::Handle(*sender, change.clone(), true));
            actions.push(Action::Handle(*sender, change.clone(), false));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.step(&action, &self.rules);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::always(KEPT, |_, world: &World| {
                let leads = |id: &i64| world.is_current_master(*id);
                !world.conflict && world.ids().filter(leads).all(|id| world.broker(id).log.starts_with(&world.acked))
            }),
            Property::always(ONE_MASTER, |_, world: &World| {
                let mut epochs: Vec<i32> =
                    world.ids().filter_map(|id| world.master(id)).map(|master| master.epoch).collect();
                epochs.sort_unstable();
                epochs.windows(2).all(|pair| pair[0] < pair[1])
            }),
            Property::always(SAME_LOGS, |_, world: &World| {
                world.ids().filter_map(|id| Some((id, world.master(id)?))).all(|(id, master)| {
                    let log = &world.broker(id).log;
                    master.confirmed.keys().all(|slave| log.starts_with(&world.broker(*slave).log))
                })
            }),
            // These states must be reachable, or the safety properties would hold vacuously.
            Property::sometimes("a record is acknowledged by two", |_, world: &World| {
                world.acked.len() > 1 && world.ids().any(|id| world.master(id).is_some_and(|m| m.set.len() > 1))
            }),
            Property::sometimes("a master leads alone", |search: &Search, world: &World| {
                let keeps_members = search.rules.inherits && usize::from(search.changes) + 1 < search.members.len();
                keeps_members || world.ids().any(|id| world.master(id).is_some_and(world::Master::is_alone))
            }),
            Property::sometimes("another one leads and acknowledges", |_, world: &World| {
                world.acked.len() > 1 && world.ids().any(|id| id != 1 && world.master(id).is_some())
            }),
        ];
        if self.rules.inherits {
            all.push(Property::always(STAY_ELIGIBLE, |search: &Search, world: &World| {
                world.changes > 0 || world.group().sync_state_set.iter().eq(search.members)
            }));
        }
        match self.rules.scope {
            Scope::Logs | Scope::HandOver => {}
            Scope::Standing => all.extend(standing_properties()),
            Scope::Lease => all.extend(lease_properties()),
        }
        all
    }
}

fn standing_properties() -> [Property<Search>; 3] {
    [
        Property::always(COMPLETE_LEADS, |_, world: &World| !world.is_misled),
        // Disk damage is exempt, because a member that restarts with an empty log stays in the SyncStateSet.
        Property::always(MEMBERS_COMPLETE, |_, world: &World| {
            world.damaged || world.group().sync_state_set.iter().all(|id| !world.broker(*id).standing.lacks_older_data)
        }),
        Property::sometimes("a broker takes over after a disk has lost records", |_, world: &World| {
            world.damaged && world.is_current_master(2)
        }),
    ]
}

fn lease_properties() -> [Property<Search>; 4] {
    fn holders<'a>(search: &'a Search, world: &'a World) -> impl Iterator<Item = &'a world::Master> {
        world.ids().filter(|id| world.holds_lease(*id, &search.rules)).filter_map(|id| world.master(id))
    }
    [
        Property::always(LEASE_ENDS, |search, world| holders(search, world).all(|master| !master.lease.is_overdue())),
        Property::always(STEPS_DOWN, |search, world| {
            holders(search, world).all(|master| master.stamp.epoch == master.epoch)
        }),
        Property::sometimes("members keep the lease without the controller", |search, world| {
            holders(search, world).any(|master| master.set.len() > 1 && !master.lease.is_from_controller())
        }),
        // Leases can overlap, so the lease alone cannot protect acknowledged records.
        Property::sometimes("two masters hold a lease", |search, world| holders(search, world).count() > 1),
    ]
}

const KEPT: &str = "nothing acknowledged is lost";
const ONE_MASTER: &str = "an epoch has one master";
const SAME_LOGS: &str = "a slave's log is a prefix of its master's";
const MEMBERS_COMPLETE: &str = "a replica joins the set with what is kept outside the log";
const STAY_ELIGIBLE: &str = "a member stays eligible until a master removes it";
const COMPLETE_LEADS: &str = "an incomplete member does not win against a complete and verified one";
const LEASE_ENDS: &str = "a lease ends within one period after a successor starts to serve";
const STEPS_DOWN: &str = "a master that knows of a newer epoch has no lease";

/// Two brokers, with the largest bounds on writes, crashes and elections.
const TWO: Search = Search {
    rules: Rules::all(Scope::Logs),
    brokers: 2,
    members: &[1, 2],
    records: 2,
    crashes: 2,
    changes: 2,
    epochs: 4,
    incomplete: None,
    resumes: false,
};
/// Two searches with three brokers: in the first, one may join the SyncStateSet; in the second, all are in sync and one
/// may crash.
const THREE: [Search; 2] = [
    Search { brokers: 3, records: 1, crashes: 0, epochs: 3, ..TWO },
    Search { brokers: 3, members: &[1, 2, 3], records: 1, crashes: 1, changes: 1, epochs: 3, ..TWO },
];
/// The searches for election eligibility: two members that may both crash; three members; and a master with a new
/// replica.
const STANDING: [Search; 3] = {
    let two = Search { rules: Rules::all(Scope::Standing), records: 1, changes: 1, epochs: 3, ..TWO };
    [
        two,
        Search { brokers: 3, members: &[1, 2, 3], changes: 0, epochs: 2, ..two },
        Search { members: &[1], crashes: 1, ..two },
    ]
};
/// The searches for the lease: a master with a replica that may join; and three members.
const LEASE: [Search; 2] = {
    let two = Search { rules: Rules::all(Scope::Lease), members: &[1], records: 1, crashes: 0, epochs: 2, ..TWO };
    [two, Search { brokers: 3, members: &[1, 2, 3], changes: 0, ..two }]
};

/// The same search, with winners that inherit the SyncStateSet.
fn inheriting(search: Search) -> Search {
    Search { rules: Rules { inherits: true, ..search.rules }, ..search }
}

fn violates(property: &'static str, without: Rule, of: &Search) {
    let broken = Search { rules: Rules { without: Some(without), ..of.rules }, ..*of };
    let checker = broken.checker().threads(1).finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
    let (found, states) = (checker.discovery(property), checker.unique_state_count());
    println!("{without:?}, {states} states: {:?}", found.clone().map(Path::into_actions));
    assert!(found.is_some(), "{without:?} makes no difference in {states} states");
}

fn holds(what: Search) {
    let checker = what.checker().threads(1).spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn two_brokers_lose_nothing() {
    holds(TWO);
}

#[test]
fn three_brokers_of_which_one_may_join_lose_nothing() {
    let [joins, _] = THREE;
    holds(joins);
}

#[test]
fn three_brokers_in_sync_lose_nothing() {
    let [_, in_sync] = THREE;
    holds(in_sync);
}

/// Each rule is necessary: without it, the search finds a trace that loses an acknowledged record.
#[test]
fn without_any_one_rule_an_acknowledged_message_is_lost() {
    let two = Search { crashes: 1, epochs: 3, ..TWO };
    let three = Search { epochs: 2, ..THREE[0] };
    let rows = [
        (Rule::CertainOutcome, &two),
        (Rule::EpochsOfTheSet, &three),
        (Rule::NewEpoch, &two),
        (Rule::FixedEpochStart, &two),
        (Rule::NewestView, &two),
        (Rule::AbsentCount, &two),
        (Rule::CleanElection, &two),
        (Rule::Truncation, &two),
        (Rule::HasAll, &two),
    ];
    for (rule, of) in rows {
        violates(KEPT, rule, of);
    }
}

#[test]
fn a_member_with_a_shortened_or_empty_log_loses_nothing() {
    STANDING.into_iter().for_each(holds);
}

#[test]
fn each_rule_on_who_may_be_elected_is_needed() {
    let [two, _, joining] = &STANDING;
    for rule in [Rule::Unverified, Rule::Majority, Rule::LongestLog, Rule::CaughtUp, Rule::SyncedCopy, Rule::SecondCopy]
    {
        violates(KEPT, rule, two);
    }
    violates(MEMBERS_COMPLETE, Rule::Learner, joining);
}

#[test]
fn former_members_stay_eligible_without_a_loss() {
    let two = inheriting(Search { crashes: 1, changes: 1, epochs: 3, ..TWO });
    holds(two);
    holds(inheriting(Search { crashes: 0, epochs: 2, ..THREE[1] }));
    holds(inheriting(Search { crashes: 1, epochs: 3, ..STANDING[1] }));
    violates(STAY_ELIGIBLE, Rule::Inheritance, &two);
    violates(KEPT, Rule::AtomicElection, &two);
    violates(KEPT, Rule::Declining, &inheriting(STANDING[0]));
}

#[test]
fn a_complete_member_goes_first_unless_its_log_may_be_short() {
    let two = inheriting(Search { incomplete: Some(1), ..STANDING[0] });
    holds(two);
    violates(COMPLETE_LEADS, Rule::CompleteFirst, &two);
    violates(KEPT, Rule::TailFirst, &two);
}

#[test]
fn a_handover_loses_nothing_although_acknowledgements_do_not_wait() {
    let two = inheriting(Search { rules: Rules::all(Scope::HandOver), crashes: 0, changes: 1, epochs: 3, ..TWO });
    holds(two);
    violates(KEPT, Rule::WholeLog, &two);
}

#[test]
fn a_member_that_resumes_without_the_controller_loses_nothing() {
    let two = inheriting(Search { records: 1, crashes: 1, changes: 1, resumes: true, ..TWO });
    holds(two);
    violates(KEPT, Rule::ResumedEpoch, &two);
}

#[test]
fn the_lease_of_a_replaced_master_ends() {
    LEASE.into_iter().for_each(holds);
}

#[test]
fn each_rule_of_the_lease_is_needed() {
    let [two, three] = &LEASE;
    for rule in [
        Rule::Lease,
        Rule::LeaseFromSending,
        Rule::NamedMaster,
        Rule::JoiningReport,
        Rule::RecentReports,
        Rule::CleanElection,
    ] {
        violates(LEASE_ENDS, rule, two);
    }
    violates(LEASE_ENDS, Rule::AllReport, three);
    violates(STEPS_DOWN, Rule::LeaseOfEpoch, two);
    violates(KEPT, Rule::Confirmations, two);
}
