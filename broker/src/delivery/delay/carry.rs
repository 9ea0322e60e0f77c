//! Copies pending delayed messages out of an expiring commit log segment. A copy at the end of its level's queue would
//! wait behind later messages. Each message therefore becomes a timer message with the same due time, and the level's
//! offset moves past it.
//!
//! Takes turns with the level's own task, since both advance that offset.
use super::{Delay, due, queue_of};
use crate::delivery::append::unless_obsolete;
use crate::delivery::carry::{Expiring, Mode, Tally, batch_len, wait_until};
use crate::delivery::system_queue;
use crate::delivery::timer::carry::{Hold, gather_delayed};
use uringmq_proto::types::{PhyOffset, QueueKey};
use uringmq_store::StoreError;

/// Copies or counts, as `segment.mode` says, the delayed messages that wait in the segment.
pub(crate) async fn carry(delay: &Delay, segment: Expiring, tally: &mut Tally) -> Result<(), StoreError> {
    delay.shard.assert_shard_zero();
    for level in 1..=delay.level_count() as usize {
        let Some((_, key)) = queue_of(&delay.shard, level) else { break };
        let count = || system_queue::count_expiring(&delay.shard, key, delay.offset(level), segment, |_| true);
        let mut left = count().await?;
        if left > 0 && segment.mode == Mode::Copy {
            delay.activity.begin_carrying(level);
            let copied = copy_level(delay, level, key, segment.end, tally).await;
            delay.activity.end_carrying();
            copied?;
            left = count().await?;
        }
        tally.left += left;
    }
    Ok(())
}

/// Turns the level's pending messages before the log offset `end` into timers. Stops early if the level stays busy or
/// the timer service cannot accept them.
async fn copy_level(
    delay: &Delay,
    level: usize,
    key: QueueKey,
    end: PhyOffset,
    tally: &mut Tally,
) -> Result<(), StoreError> {
    let shard = &delay.shard;
    while wait_until(shard, || !delay.activity.is_delivering(level)).await {
        let (first, mut entries) = system_queue::step_below(shard, key, delay.offset(level), end).await?;
        entries.truncate(batch_len(entries.iter().map(|entry| entry.bytes)));
        // From here on, an entry's `tags_code` is its steady due time. The loop ends when no entry is left.
        due::make_steady(delay, level, &mut entries).await?;
        let Some(from_ms) = entries.iter().map(|entry| entry.tags_code).min() else { break };
        let records = system_queue::read_in_order(shard, entries.iter().map(|entry| (entry.phy, entry.bytes))).await?;
        // No timer that is due from `from_ms` on may be delivered until these are on the wheel, or it would overtake
        // them.
        let Some(mut hold) = Hold::begin(delay.timers, from_ms).await else { break };
        // The offset cannot pass a failed copy, so a later one would be stored twice. The batch therefore ends at the
        // first error, and goes to the writer in a submission of its own.
        shard.push_appends();
        let mut copies = Vec::with_capacity(entries.len());
        for (entry, bytes) in entries.iter().zip(&records) {
            let due_ms = entry.tags_code.max(1); // a slot starts before its due times, and not before 0
            copies.push(unless_obsolete(gather_delayed(delay.timers, bytes, due_ms)));
            if matches!(copies.last(), Some(Err(_))) {
                break;
            }
        }
        shard.push_appends();
        for ((offset, bytes), copy) in (first..).zip(&records).zip(copies) {
            if let Some(copy) = copy? {
                hold.cover(&copy.stored().await?);
                tally.add_copy(bytes.len());
            } else {
                delay.activity.count_skipped();
            }
            delay.advance(level, offset + 1);
        }
    }
    Ok(())
}
