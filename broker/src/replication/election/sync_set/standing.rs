//! Derives what this broker's heartbeats say about its ability to lead. The controller compares the members, so a
//! master is replaced only for a cause that its successor does not share.
//!
//! A broker is *unfit* if it lacks data that a peer may have, if its disk is full, or if it *stutters*: it is paused
//! most of the time. An unfit master asks for *relief*, which is the election of a fit member.
use super::switch;
use crate::replication::election::Election;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::warn;
use uringmq_broker_rules::findings::Level;
use uringmq_proto::standing::Standing;

/// How long a master must be unfit before it asks for relief. Most repairs take less time than a handover.
const UNFIT_MIN: Duration = Duration::from_secs(2);
/// A longer time between two updates is a pause of this broker. One pause counts for at most `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// A broker stutters once its pauses exceed its running time by this much.
const PAUSED_MAX: Duration = Duration::from_secs(10);
const STUTTER: &str = "stutter";

#[derive(Default)]
pub(super) struct Fitness {
    updated: Cell<Option<Instant>>,
    paused: Cell<Duration>,
    unfit_since: Cell<Option<Instant>>,
}

impl Fitness {
    /// Whether this broker is paused most of the time, though never long enough for its heartbeats to time out.
    fn stutters(&self, now: Instant) -> bool {
        let gap = self.updated.replace(Some(now)).map_or(Duration::ZERO, |before| now - before);
        let paused = if gap > PAUSE_MIN {
            self.paused.get() + gap.min(PAUSE_MAX)
        } else {
            self.paused.get().saturating_sub(gap)
        };
        self.paused.set(paused.min(2 * PAUSED_MAX));
        paused > PAUSED_MAX
    }
}

/// Updates the standing, and has a change sent at once. Call it several times a second.
pub(super) fn publish(election: &Election) {
    let shard = &election.shard;
    let switch = switch(election);
    let now = Instant::now();
    let (replicas, fitness) = (&switch.replicas, &switch.fitness);
    let stutters = fitness.stutters(now);
    if stutters {
        shard.findings.set(STUTTER, Level::Warning, "this broker keeps pausing; check its CPU limit and its host");
    } else {
        shard.findings.clear(STUTTER);
    }
    let is_disk_full = shard.marks.disk_full.load(Ordering::Relaxed) != 0;
    let mut standing = Standing {
        awaits_all: shard.config.borrow().all_in_sync(),
        is_incomplete: shard.findings.missing().is_some(),
        is_impaired: is_disk_full || stutters,
        unreached: replicas.reach.unreached(),
        ..Standing::default()
    };
    if !shard.is_slave() {
        fitness.unfit_since.update(|since| (!standing.is_fit()).then(|| since.unwrap_or(now)));
        standing.wants_relief = fitness.unfit_since.get().is_some_and(|since| now - since >= UNFIT_MIN);
        standing.led_epoch = if replicas.is_taking_over() { 0 } else { replicas.first.epoch };
        standing.qualifying = switch.qualifying.borrow().clone();
    }
    let before = replicas.standing.load_full();
    if standing.wants_relief && !before.wants_relief {
        warn!(is_disk_full, stutters, missing = shard.findings.missing(), "asking the controller for a fitter master");
    }
    if standing != *before {
        replicas.standing.store(Arc::new(standing));
        replicas.look();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_pauses_are_a_stutter_and_running_ends_it() {
        let (fitness, mut now) = (Fitness::default(), Instant::now());
        let mut after = |ms| {
            now += Duration::from_millis(ms);
            fitness.stutters(now)
        };
        assert_eq!([0, 600_000, 300, 4700, 300].map(&mut after), [false; 5]);
        assert_eq!([4700, 900, 900].map(&mut after), [true, true, false]);
    }
}
