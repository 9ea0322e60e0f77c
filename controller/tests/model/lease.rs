//! A master's lease. Time passes in ticks, at the same rate for all brokers. A response of the controller may arrive
//! arbitrarily late, and a master never notices that a connection has ended; a slave's report takes no time.
use crate::rules::{Rule, Rules};
use std::collections::{BTreeMap, BTreeSet};

/// `controllerHeartBeatTimeoutMills`, in ticks.
const PERIOD: u8 = 2;

/// The modelled lease of one master. Each `u8` counts the ticks left of a lease period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    from_controller: u8,
    /// A renewal whose response is on its way.
    requested: Option<u8>,
    reports: BTreeMap<i64, u8>,
    /// A period that starts when a successor begins to serve. Only the checked properties read it; the master does not
    /// know it.
    replaced: Option<u8>,
}

impl Lease {
    /// Returns the full lease that a broker gets when it becomes master.
    pub(crate) fn granted() -> Self {
        Lease { from_controller: PERIOD, ..Lease::default() }
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.requested.is_some()
    }

    pub(crate) fn request(&mut self) {
        self.requested = Some(PERIOD);
    }

    pub(crate) fn renew(&mut self, rules: &Rules) {
        let left = self.requested.take().expect("requested");
        self.from_controller = if rules.has(Rule::LeaseFromSending) { left } else { PERIOD };
    }

    pub(crate) fn record_report(&mut self, slave: i64) {
        self.reports.insert(slave, PERIOD);
    }

    pub(crate) fn record_successor(&mut self) {
        self.replaced.get_or_insert(PERIOD);
    }

    pub(crate) fn tick(&mut self, rules: &Rules) {
        if rules.has(Rule::RecentReports) {
            for left in self.reports.values_mut() {
                *left = left.saturating_sub(1);
            }
        }
        for left in [&mut self.from_controller].into_iter().chain(&mut self.requested).chain(&mut self.replaced) {
            *left = left.saturating_sub(1);
        }
        self.reports.retain(|_, left| *left > 0);
    }

    pub(crate) fn is_from_controller(&self) -> bool {
        self.from_controller > 0
    }

    pub(crate) fn is_from_members(&self, others: &BTreeSet<i64>, rules: &Rules) -> bool {
        let has_reported = |id| self.reports.contains_key(id);
        if rules.has(Rule::AllReport) { others.iter().all(has_reported) } else { others.iter().any(has_reported) }
    }

    /// Whether a successor has served for a whole period.
    pub(crate) fn is_overdue(&self) -> bool {
        self.replaced == Some(0)
    }
}
