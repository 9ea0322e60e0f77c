//! When the master changed and why, which decides what may have been repeated or lost.
use crate::chaos::cluster::history::{Event, Impact};
use crate::chaos::cluster::operation::{Operation, time_of_day};
use std::ops::Range;

/// What a client saw so shortly before a crash counts as in flight. Brokers log progress within 100 ms.
const IN_FLIGHT_MS: i64 = 250;
/// A violation also shows the faults that began so soon after its last operation.
const AFTERMATH_MS: i64 = 8000;

#[derive(Default)]
pub(super) struct Timeline<'a> {
    faults: Vec<(i64, &'a str)>,
    /// From the start to the end of each unplanned fault that brought a new epoch.
    crashes: Vec<Range<i64>>,
    /// The epochs that began during an upgrade, and when.
    upgrades: Vec<(i32, i64)>,
    window_ms: i64,
}

impl<'a> Timeline<'a> {
    pub(super) fn of(events: &'a [Event], window_ms: i64) -> Self {
        let (mut timeline, mut fault) = (Timeline { window_ms, ..Timeline::default() }, None);
        for event in events {
            match (event, fault) {
                (Event::Fault { at_ms, what, impact, .. }, _) => {
                    timeline.faults.push((*at_ms, what));
                    fault = Some((*impact, *at_ms));
                }
                (Event::Master { .. }, Some((Impact::Crash, begun_ms))) => timeline.crashes.push(begun_ms..i64::MAX),
                (Event::Master { at_ms, epoch, .. }, Some((Impact::Upgrade, _))) => {
                    timeline.upgrades.push((*epoch, *at_ms))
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

    /// Whether its master was replaced while the group had a broker of an older release.
    pub(super) fn precedes_upgrade(&self, operation: &Operation) -> bool {
        self.upgrades.iter().any(|(epoch, _)| *epoch > operation.call.epoch)
    }

    /// Whether that happened before slaves that poll had to have copied its effect.
    pub(super) fn may_be_uncopied(&self, operation: &Operation) -> bool {
        let call = &operation.call;
        self.upgrades.iter().any(|(epoch, at_ms)| *epoch > call.epoch && at_ms - call.done_ms < self.window_ms)
    }

    /// The faults around a period, each with its time.
    pub(super) fn context(&self, from_ms: i64, to_ms: i64) -> Vec<(i64, String)> {
        let first = self.faults.partition_point(|(at_ms, _)| *at_ms < from_ms).saturating_sub(1);
        let near = self.faults[first..].iter().take_while(|(at_ms, _)| *at_ms < to_ms + AFTERMATH_MS);
        near.map(|(at_ms, what)| (*at_ms, format!("{} fault: {what}", time_of_day(*at_ms)))).collect()
    }
}
