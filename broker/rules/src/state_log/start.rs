//! Adapts the stored position to a start: to the broker's role, and to what recovery has left of the log.
use super::position::Position;
use std::ops::Range;

/// What a starting broker knows before it replays the state log.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The queue offsets of the state log's records.
    pub queue: Range<u64>,
    /// The end offset of the commit log.
    pub log_end: u64,
    /// Whether the last run ended with a shutdown.
    pub was_clean: bool,
    /// Whether the commit log was truncated on order.
    pub was_truncated: bool,
    /// Whether `topics.json`, which every start creates, was absent.
    pub lacks_topics: bool,
    pub is_slave: bool,
    pub controller_mode: bool,
    pub replicate_state: bool,
    pub steady_ms: i64,
}

/// What a start needs of the logged progress of deliveries.
pub trait DeliveryProgress: Default {
    /// The commit log offset up to which the progress covers all deliveries.
    fn listed_to(&self) -> u64;
    /// Forgets in which parts of the commit log no timer waits.
    fn forget_settled_timers(&mut self);
}

/// How a start uses the state log, with the position to save.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan<P> {
    /// There is nothing to replay, and the state log is not in use until a slave joins its master's.
    Unused(Position<P>),
    /// A master begins to use the state log, at its end.
    FirstUse(Position<P>),
    Replay(Position<P>),
}

impl Start {
    pub fn plan<P: DeliveryProgress>(&self, stored: Position<P>) -> Plan<P> {
        // Such a slave requests a snapshot later, instead of replaying the master's whole history over its newer
        // tables.
        let is_slave_without_records = self.is_slave && self.queue.end == 0;
        match stored.next {
            None if self.replicate_state && !self.is_slave => {
                Plan::FirstUse(self.resume(self.first_position(), self.queue.end))
            }
            Some(next) if !is_slave_without_records => Plan::Replay(self.resume(stored, next)),
            _ => {
                let has_own_changes = stored.has_own_changes || stored.next.is_some();
                Plan::Unused(Position { has_own_changes, ..Position::default() })
            }
        }
    }

    fn first_position<P: Default>(&self) -> Position<P> {
        // An elected master that begins the state log has no stamps to check. If it has messages but lacks its topics,
        // its snapshots must not remove the members' rows.
        let has_lost_topics = self.lacks_topics && self.log_end > 0 && self.controller_mode;
        Position {
            next: Some(self.queue.end),
            valid_from: Some(self.queue.end),
            logged_ms: self.steady_ms,
            is_master: true,
            is_alone: true,
            doubt: has_lost_topics.then(|| "config/topics.json was lost".to_owned()),
            ..Position::default()
        }
    }

    /// `stored` is at the queue offset `next`.
    fn resume<P: DeliveryProgress>(&self, mut stored: Position<P>, next: u64) -> Position<P> {
        let end = self.queue.end;
        // The tables are then ahead of the log, so a slave needs a snapshot to match its master again.
        let has_lost_end = next > end || self.was_truncated;
        let has_own_changes = stored.has_own_changes || stored.is_master || has_lost_end;
        // The lost end of the log may have had the deliveries, and new timers will reuse its offsets.
        if has_lost_end && let Some(progress) = &mut stored.progress {
            progress.forget_settled_timers();
        }
        let valid_from = stored.valid_from.or(stored.is_alone.then_some(next));
        Position {
            next: Some(next.min(end)),
            is_master: stored.is_master && !self.is_slave,
            is_alone: stored.is_alone && !self.is_slave,
            valid_from: valid_from.map(|from| from.min(end)),
            needs_snapshot: stored.needs_snapshot || has_own_changes,
            has_own_changes,
            progress: stored.progress.filter(|progress| progress.listed_to() <= self.log_end),
            ..stored
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    struct Progress {
        listed_to: u64,
        knows_settled: bool,
    }

    impl DeliveryProgress for Progress {
        fn listed_to(&self) -> u64 {
            self.listed_to
        }

        fn forget_settled_timers(&mut self) {
            self.knows_settled = false;
        }
    }

    type Position = super::Position<Progress>;

    fn master() -> Start {
        Start { queue: 0..20, log_end: 1000, replicate_state: true, steady_ms: 77, ..Start::default() }
    }

    fn slave() -> Start {
        Start { is_slave: true, ..master() }
    }

    fn at(next: u64) -> Position {
        Position { next: Some(next), ..Position::default() }
    }

    fn with_own_changes(position: Position) -> Position {
        Position { has_own_changes: true, needs_snapshot: true, ..position }
    }

    #[test]
    fn a_master_without_a_position_begins_alone_at_the_end() {
        let first = Position { valid_from: Some(20), logged_ms: 77, is_master: true, is_alone: true, ..at(20) };
        assert_eq!(master().plan(Position::default()), Plan::FirstUse(with_own_changes(first)));
    }

    #[test]
    fn only_an_elected_master_with_messages_doubts_its_missing_topics() {
        let lost = Start { lacks_topics: true, controller_mode: true, ..master() };
        for (start, has_doubt) in [
            (lost.clone(), true),
            (Start { lacks_topics: false, ..lost.clone() }, false),
            (Start { controller_mode: false, ..lost.clone() }, false),
            (Start { log_end: 0, ..lost }, false),
        ] {
            let Plan::FirstUse(position) = start.plan(Position::default()) else { panic!("{start:?}") };
            assert_eq!(position.doubt.is_some(), has_doubt, "{start:?}");
        }
    }

    #[test]
    fn an_unused_state_log_remembers_only_that_the_tables_may_be_ahead() {
        for (start, stored, has_own_changes) in [
            (Start { replicate_state: false, ..master() }, Position::default(), false),
            (slave(), Position::default(), false),
            (slave(), with_own_changes(Position::default()), true),
            (Start { queue: 0..0, ..slave() }, at(10), true),
        ] {
            let expected = Position { has_own_changes, ..Position::default() };
            assert_eq!(start.plan(stored), Plan::Unused(expected), "{start:?}");
        }
    }

    #[test]
    fn a_replay_fits_the_role_and_the_end_of_the_log() {
        let lone = Position { is_master: true, is_alone: true, ..at(10) };
        let valid_from = |from, position| Position { valid_from: Some(from), ..position };
        for (case, start, stored, expected) in [
            ("a slave restarts", slave(), at(10), at(10)),
            ("a slave is promoted", master(), at(10), at(10)),
            ("a lone master restarts", master(), lone.clone(), with_own_changes(valid_from(10, lone.clone()))),
            ("a master is demoted", slave(), lone, with_own_changes(valid_from(10, at(10)))),
            ("records are lost", slave(), valid_from(25, at(30)), with_own_changes(valid_from(20, at(20)))),
            ("the log was truncated", Start { was_truncated: true, ..slave() }, at(10), with_own_changes(at(10))),
        ] {
            assert_eq!(start.plan(stored), Plan::Replay(expected), "{case}");
        }
    }

    #[test]
    fn progress_does_not_outlive_the_log_that_it_describes() {
        for (next, listed_to, knows_settled) in [(20, 1000, Some(true)), (21, 1000, Some(false)), (20, 1001, None)] {
            let stored = Position { progress: Some(Progress { listed_to, knows_settled: true }), ..at(next) };
            let Plan::Replay(position) = master().plan(stored) else { panic!("no replay") };
            assert_eq!(position.progress.map(|progress| progress.knows_settled), knows_settled, "{next} {listed_to}");
        }
    }
}
