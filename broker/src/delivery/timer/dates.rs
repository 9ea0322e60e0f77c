//! Moves the timers that wait for a date when the wall clock steps. They are stored again, as for an expiring segment,
//! which is safe in a crash and in a failover. Deliveries pause meanwhile, so that none is early or misses its recall.
//!
//! The wheel runs on steady time. After a step, a timer for a date is therefore in the wrong slot, or *misplaced*,
//! while one for a duration is not. `Timers::carried` notices that.
use super::{RETRY_MS, Timers, carry, log_failure, sleep};
use crate::delivery::carry::{Expiring, Mode, Tally};
use tracing::info;

/// Makes one attempt if any date is misplaced. Call between two batches of deliveries.
pub(super) async fn follow_clock(timers: &Timers) {
    timers.carried.observe_skew(timers.shard.skew_ms());
    let Some(end) = timers.carried.misplaced_to() else { return };
    if !timers.resumed.is_recounted() {
        return;
    }
    let mut tally = Tally::default();
    match carry::carry(timers, Expiring { end, mode: Mode::Copy }, &mut tally).await {
        Ok(()) if tally.left == 0 => {
            timers.carried.replace_before(end);
            timers.slot.set();
            if tally.carried > 0 {
                info!(timers = tally.carried, "rescheduled timer messages after a clock step");
            }
            return;
        }
        Ok(()) => {}
        Err(e) => log_failure(timers, &e, "failed to reschedule timer messages after a clock step"),
    }
    sleep(&timers.shard, RETRY_MS).await;
}
