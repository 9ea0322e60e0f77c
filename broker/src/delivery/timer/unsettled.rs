//! Gives the state log, the tier and POP the parts of the commit log in which timers still wait.
use super::Timers;
use std::sync::Arc;
use uringmq_broker_rules::timer::unsettled::UnsettledTimers;

/// Where timers may still wait. Call on shard 0, after the state log is replayed.
pub(crate) fn current(timers: &Timers) -> Arc<UnsettledTimers> {
    timers.unsettled.current()
}

/// Adopts the value from the state log. Call before a master's timer service starts.
pub(crate) fn inherit(timers: &Timers, logged: Arc<UnsettledTimers>) {
    timers.unsettled.inherit(logged);
}
