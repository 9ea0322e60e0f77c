//! What storing a new timer needs from the broker: the time, and the fill of its slot. Used by sends, transaction
//! commits and recalls. [`uringmq_broker_rules::timer::request`] has the decisions.
use super::Timers;
use uringmq_broker_rules::timer::request::{TimerDecision, TimerProperties, has_limit, is_congested};
use uringmq_broker_rules::timer::skew::{Now, steady_slot};
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response as code;
use uringmq_proto::message::{self, prop};

pub(crate) fn now(shard: &Shard) -> Now {
    let skew_ms = shard.skew_ms();
    Now { wall_ms: shard.steady_ms() + skew_ms, skew_ms }
}

/// Applies per-slot flow control to a new timer message. Call on shard 0.
///
/// # Errors
/// Fails if the message's slot is too full to accept it.
pub(crate) fn check_congestion(timers: &Timers, properties: &str) -> Result<(), BrokerError> {
    let config = timers.shard.config();
    let level: i32 = message::property(properties, prop::DELAY).and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    // A message with a delay level does not go to the wheel.
    if level > 0 || !has_limit(&config) {
        return Ok(());
    }
    let now = now(&timers.shard);
    // Other errors are reported later, when the message is stored.
    let Ok(TimerDecision::Waits { out_ms }) = TimerProperties::of(properties).decide(&config, now.wall_ms) else {
        return Ok(());
    };
    let waiting = timers.waiting_at(steady_slot(out_ms, now.skew_ms, config.timer_precision_ms));
    if is_congested(waiting, config.timer_congest_each_slot, fastrand::i64(0..1000)) {
        Err(congested())
    } else {
        Ok(())
    }
}

fn congested() -> BrokerError {
    let remark = "timer message is under flow control, its slot holds more than timerCongestNumEachSlot";
    BrokerError::refused(code::SYSTEM_ERROR, remark)
}
