//! The times and causes of master changes in a run of the cluster rig, which determine the duplicates and losses that
//! are tolerated.
//!
//! Two things can excuse an anomaly. A crash may repeat what was in flight. And in a group without a state log, slaves
//! *poll* their master's tables, so a new master may lack the latest changes, which are then called *unpolled*.
use crate::cluster::history::{Event, Impact};
use crate::cluster::operation::{Operation, Workload, time_of_day};
use std::ops::Range;

/// An operation that completed at most this long before a crash counts as in flight. Brokers log their delivery
/// progress within 100 ms.
const IN_FLIGHT_MS: i64 = 250;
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

    /// Returns the start time and report line of each fault in or near the given period.
    pub(super) fn context(&self, from_ms: i64, to_ms: i64) -> Vec<(i64, String)> {
        let first = self.faults.partition_point(|(at_ms, _)| *at_ms < from_ms).saturating_sub(1);
        let near = self.faults[first..].iter().take_while(|(at_ms, _)| *at_ms < to_ms + AFTERMATH_MS);
        near.map(|(at_ms, what)| (*at_ms, format!("{} fault: {what}", time_of_day(*at_ms)))).collect()
    }
}
