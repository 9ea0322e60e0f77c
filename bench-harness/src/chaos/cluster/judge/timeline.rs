//! The times and causes of master changes in a run of `bench cluster`, which determine the duplicates and losses that
//! are tolerated.
//!
//! Three things can excuse an anomaly. A crash may repeat what was in flight. An upgrade from a release without a state
//! log loses what its master held only in memory. And in a group without a state log, slaves *poll* their master's
//! tables, so a new master may lack the latest changes, which are then called *unpolled*.
use crate::chaos::cluster::history::{Event, Impact};
use crate::chaos::cluster::operation::{Operation, Workload, time_of_day};
use std::ops::Range;

/// An operation that completed at most this long before a crash counts as in flight. Brokers log their delivery
/// progress within 100 ms.
const IN_FLIGHT_MS: i64 = 250;
/// The default of `timerPrecisionMs`.
const TIMER_SLOT_MS: i64 = 1000;
/// A release without a state log stops its timers first, and on a busy machine serves requests for this much longer.
const OLDER_STOP_MS: i64 = 1000;
/// How late a broker assumes that another may have put a timer on its wheel.
const TIMER_LATE_MS: i64 = 10_000;
/// The rig polls the controllers, and so learns of an election up to this much later.
const ELECTION_SEEN_MS: i64 = 1000;
/// A violation report also lists the faults that began within this time after its last operation.
const AFTERMATH_MS: i64 = 8000;

#[derive(Default)]
pub(super) struct Timeline<'a> {
    faults: Vec<(i64, &'a str)>,
    /// The time span of each unplanned fault that led to a new epoch.
    crashes: Vec<Range<i64>>,
    /// The first epoch that began during an upgrade, and its master.
    upgrade: Option<(i32, usize)>,
    /// The time span from the start of the last successful request to the older release's master until the first
    /// upgraded epoch.
    restart: Range<i64>,
    /// Every epoch of a group without a state log.
    polled_epochs: Vec<PolledEpoch>,
}

struct PolledEpoch {
    epoch: i32,
    /// The earliest time at which its master may have served, also through a former master that forwards.
    begun_ms: i64,
    /// The time from which its master may lack the changes of earlier ones.
    unpolled_from_ms: i64,
}

/// A slave may be unable to poll during a fault, so only the time between faults counts towards the window.
fn polled_epochs(events: &[Event]) -> Vec<PolledEpoch> {
    let mut epochs = Vec::new();
    let Some(Event::Polling { window_ms }) = events.first() else { return epochs };
    let mut faults: Vec<Range<i64>> = Vec::new();
    for event in events {
        match (event, faults.last_mut()) {
            (Event::Fault { at_ms, .. }, _) => faults.push(*at_ms..i64::MAX),
            (Event::Healed { at_ms, .. }, Some(fault)) => fault.end = *at_ms,
            (Event::Master { at_ms, epoch, .. }, _) => {
                let mut from_ms = at_ms - window_ms;
                for fault in faults.iter().rev() {
                    if fault.end > from_ms {
                        from_ms -= fault.end.min(*at_ms) - fault.start;
                    }
                }
                epochs.push(PolledEpoch {
                    epoch: *epoch,
                    begun_ms: at_ms - ELECTION_SEEN_MS,
                    unpolled_from_ms: from_ms,
                });
            }
            _ => {}
        }
    }
    epochs
}

impl<'a> Timeline<'a> {
    pub(super) fn of(events: &'a [Event]) -> Self {
        let mut timeline = Timeline { polled_epochs: polled_epochs(events), ..Timeline::default() };
        let mut fault = None;
        for event in events {
            match (event, fault) {
                (Event::Fault { at_ms, what, impact, .. }, _) => {
                    timeline.faults.push((*at_ms, what));
                    fault = Some((*impact, *at_ms));
                }
                (Event::Detail { what, .. }, _) => {
                    if let Some((_, described)) = timeline.faults.last_mut() {
                        *described = what;
                    }
                }
                (Event::Master { .. }, Some((Impact::Crash, begun_ms))) => timeline.crashes.push(begun_ms..i64::MAX),
                (Event::State(operation), _) if timeline.upgrade.is_none() && operation.is_acknowledged() => {
                    timeline.restart.start = timeline.restart.start.max(operation.call.begun_ms);
                }
                (Event::Master { at_ms, epoch, broker }, Some((Impact::Upgrade, _))) if timeline.upgrade.is_none() => {
                    (timeline.upgrade, timeline.restart.end) = (Some((*epoch, *broker)), *at_ms);
                }
                (Event::Healed { at_ms, .. }, _) => {
                    timeline.crashes.iter_mut().for_each(|crash| crash.end = crash.end.min(*at_ms));
                    fault = None;
                }
                _ => {}
            }
        }
        timeline
    }

    pub(super) fn is_in_crash(&self, operation: &Operation) -> bool {
        self.crashes.iter().any(|crash| (crash.start - IN_FLIGHT_MS..crash.end).contains(&operation.call.done_ms))
    }

    /// Whether a master that took over between `origin` and `later` may not have polled the effect of `change`.
    pub(super) fn may_lack(&self, origin: &Operation, change: &Operation, later: &Operation) -> bool {
        self.may_lack_what_happened_at(origin, change.call.done_ms, later)
    }

    /// Whether such a master must assume that its predecessor had not yet put the timer that was `sent` on its wheel.
    pub(super) fn may_lack_timer(&self, sent: &Operation, later: &Operation) -> bool {
        matches!(sent.workload, Workload::Timers | Workload::NewTopicTimers)
            && self.may_lack_what_happened_at(sent, sent.call.done_ms + TIMER_LATE_MS, later)
    }

    fn may_lack_what_happened_at(&self, origin: &Operation, at_ms: i64, later: &Operation) -> bool {
        self.polled_epochs.iter().any(|new| {
            let has_begun = new.epoch <= later.call.epoch || new.begun_ms <= later.call.done_ms;
            has_begun && new.epoch > origin.call.epoch && at_ms >= new.unpolled_from_ms
        })
    }

    /// Whether the older release's master served `operation`.
    pub(super) fn is_before_upgrade(&self, operation: &Operation) -> bool {
        self.upgrade.is_some_and(|(epoch, _)| operation.call.epoch < epoch)
    }

    /// Whether `before` went to the older release's master, and `after` to the same broker in its first upgraded epoch.
    pub(super) fn spans_upgrade(&self, before: &Operation, after: &Operation) -> bool {
        let (before, after) = (&before.call, &after.call);
        self.upgrade == Some((after.epoch, after.broker)) && before.broker == after.broker && before.epoch < after.epoch
    }

    /// Whether a timer due at `due_ms` may belong to the slot that the older release's master was delivering when it
    /// stopped.
    pub(super) fn is_in_last_slot(&self, due_ms: i64) -> bool {
        (self.restart.start - TIMER_SLOT_MS - OLDER_STOP_MS..self.restart.end).contains(&due_ms)
    }

    /// Whether a request to the older release's master failed at the time of its shutdown.
    pub(super) fn failed_in_restart(&self, operation: &Operation) -> bool {
        !operation.is_acknowledged() && operation.call.done_ms >= self.restart.start - IN_FLIGHT_MS
    }

    /// Returns the start time and report line of each fault in or near the given period.
    pub(super) fn context(&self, from_ms: i64, to_ms: i64) -> Vec<(i64, String)> {
        let first = self.faults.partition_point(|(at_ms, _)| *at_ms < from_ms).saturating_sub(1);
        let near = self.faults[first..].iter().take_while(|(at_ms, _)| *at_ms < to_ms + AFTERMATH_MS);
        near.map(|(at_ms, what)| (*at_ms, format!("{} fault: {what}", time_of_day(*at_ms)))).collect()
    }
}
