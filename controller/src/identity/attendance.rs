//! When the SyncStateSet cannot be trusted, the replicas' logs are compared instead. This module says when enough
//! replicas are present for that: all of them, or a majority once the others have had time to start.
use crate::Controller;
use crate::elect::Alive;
use crate::state::Group;
use std::collections::HashMap;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

/// How long a majority waits for the other replicas. It covers a broker's pause after a failed heartbeat.
const GRACE: Duration = Duration::from_secs(15);
/// How long a broker counts as present after a check-in. One that is held back, because its store is
/// outdated, repeats it every second.
const PRESENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Attendance {
    /// For each group, the master epoch in which a majority was present, and since when.
    majorities: HashMap<String, (i32, Instant)>,
    held_back: HashMap<(String, i64), (Alive, Instant)>,
}

impl Attendance {
    /// Records a broker that sends no heartbeats, and returns all such brokers of its group.
    pub(crate) fn add_held_back(&mut self, name: &str, broker: Alive) -> Vec<Alive> {
        self.held_back.retain(|_, (_, at)| at.elapsed() < PRESENCE);
        self.held_back.insert((name.to_owned(), broker.id), (broker, Instant::now()));
        self.held_back.iter().filter(|((group, _), _)| group == name).map(|(_, (one, _))| one.clone()).collect()
    }

    fn is_enough(&mut self, name: &str, group: &Group, present: &[Alive]) -> bool {
        let absent = absent(group, present).len();
        let earlier = self.majorities.remove(name).filter(|(epoch, _)| *epoch == group.master_epoch);
        if absent == 0 {
            return true;
        }
        if 2 * absent >= group.brokers.len() {
            return false;
        }
        let since = earlier.map_or_else(Instant::now, |(_, since)| since);
        self.majorities.insert(name.to_owned(), (group.master_epoch, since));
        since.elapsed() >= GRACE
    }
}

pub(super) fn absent(group: &Group, present: &[Alive]) -> Vec<i64> {
    group.brokers.keys().copied().filter(|id| present.iter().all(|one| one.id != *id)).collect()
}

impl Controller {
    pub(super) fn attendance(&self) -> MutexGuard<'_, Attendance> {
        self.identities.attendance.lock().expect("a panic ends the process")
    }

    /// Whether the newest of the `present` logs may be elected.
    pub(super) fn can_compare(&self, name: &str, group: &Group, present: &[Alive]) -> bool {
        // Two replicas can acknowledge a message alone, so after the loss of two no other log is known to be current.
        let empty = present.iter().filter(|one| one.epoch <= 0 && one.max_offset == 0).count();
        // If all are empty, there is nothing to choose.
        let may_lose = empty >= 2 && empty < present.len();
        // A node asks for consent before it starts its broker.
        let has_consent = self.config().unclean || self.config().is_of_node;
        if may_lose && !has_consent {
            return false;
        }
        self.attendance().is_enough(name, group, present)
    }

    pub(crate) fn live_replicas(&self, name: &str, group: &Group) -> Vec<Alive> {
        let mut alive = self.live().alive(&group.cluster, name, self.now_ms());
        alive.retain(|one| group.brokers.contains_key(&one.id));
        alive
    }
}
