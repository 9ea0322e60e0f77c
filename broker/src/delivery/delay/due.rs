//! Finds the steady time at which a delayed message is due, by the rules of [`uringmq_broker_rules::delay::due`].
use super::Delay;
use crate::control::confirm;
use crate::delivery::append;
use uringmq_broker_rules::delay::due::waits_ms;
use uringmq_broker_shard::Shard;
use uringmq_proto::queue_entry::Entry;
use uringmq_store::StoreError;

/// `None` for a level that is no longer configured.
fn delay_ms(shard: &Shard, level: usize) -> Option<i64> {
    shard.appends.delay_levels_ms().get(level - 1).map(|ms| *ms as i64)
}

/// The steady time at which the message with this queue entry and store time is due. Levels count from 1.
pub(crate) fn due_ms(shard: &Shard, level: usize, entry: &Entry, store_ms: i64) -> i64 {
    let waits_ms = waits_ms(entry, store_ms, delay_ms(shard, level), shard.config.borrow().delay_levels_since());
    shard.steady_of(store_ms, entry.phy).saturating_add(waits_ms)
}

/// Replaces each entry's `tags_code` with its [`due_ms`]. Reads a record only if a former delay could matter.
pub(super) async fn make_steady(delay: &Delay, level: usize, entries: &mut [Entry]) -> Result<(), StoreError> {
    let shard = &delay.shard;
    let delay_ms = delay_ms(shard, level).unwrap_or(0);
    // No message is due later than one that is sent now.
    let latest_ms = shard.steady_ms().saturating_add(delay_ms);
    let needs_store_time = shard.clock.has_stepped() || confirm::is_replicated(shard);
    for entry in entries.iter_mut().filter(|entry| !entry.is_hole()) {
        // This is the true store time if the entry was computed with the present delay.
        let guessed_store_ms = entry.tags_code.saturating_sub(delay_ms);
        let mut found_ms = due_ms(shard, level, entry, guessed_store_ms);
        let is_from_before_start = || entry.phy.0 < delay.started_at.get();
        if found_ms > latest_ms || (needs_store_time && is_from_before_start()) {
            let stored = shard.stored_record(entry.phy, entry.bytes).await?.unwrap_or_default();
            found_ms = match append::parse(&stored) {
                Ok(record) => due_ms(shard, level, entry, record.store_timestamp_ms),
                Err(_) => 0, // due at once, so that the lost record is skipped
            };
            // A damaged store time must not stop the level.
            if delay_ms > 0 {
                found_ms = found_ms.min(latest_ms);
            }
        }
        entry.tags_code = found_ms;
    }
    Ok(())
}
