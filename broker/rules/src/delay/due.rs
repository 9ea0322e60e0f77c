//! When delayed messages are due, and how long a level's task sleeps.
//!
//! A queue entry holds the store time plus the delay that its level had then. If `messageDelayLevel` has changed since,
//! the shorter delay applies, so that old messages do not hold up new ones. A new slave computes entries with the
//! levels of its own file, so the group's replace those.
use uringmq_proto::queue_entry::Entry;

/// The limits of one delivery batch of a level. The first message is always included, whatever its size.
const BATCH_ENTRIES: usize = 128;
const BATCH_BYTES: usize = 1 << 20;
/// How often the first pending message is checked against the clock, because a sleep does not count a suspension.
const CLOCK_CHECK_MS: i64 = 100;
/// An empty delay queue is polled at half the level's delay, clamped to this range.
const IDLE_MS: std::ops::RangeInclusive<i64> = 100..=1000;
/// The retry backoff. It doubles from the start of this range to its end.
const RETRY_MS: std::ops::RangeInclusive<i64> = 100..=10_000;

/// How long the message with this queue entry and store time waits. `level_ms` is the present delay of its level, or
/// `None` if that is no longer configured. The present levels apply from the commit log offset `levels_since` on.
pub fn waits_ms(entry: &Entry, store_ms: i64, level_ms: Option<i64>, levels_since: u64) -> i64 {
    let entry_ms = entry.tags_code.saturating_sub(store_ms);
    match level_ms {
        // It was sent under the present levels, but a slave may have computed its entry with others.
        Some(level_ms) if entry.phy.0 >= levels_since => level_ms,
        Some(level_ms) => entry_ms.min(level_ms),
        None => entry_ms,
    }
}

/// The number of leading entries that are due and fit into one batch. Each `tags_code` must be a steady due time.
pub fn due_count<'e>(entries: impl IntoIterator<Item = &'e Entry>, now_ms: i64) -> usize {
    let mut bytes = 0;
    let mut fits = |entry: &&Entry| {
        let first = bytes == 0;
        bytes += entry.bytes as usize;
        first || bytes <= BATCH_BYTES
    };
    let due = entries.into_iter().take(BATCH_ENTRIES).take_while(|entry| entry.tags_code <= now_ms);
    due.take_while(|entry| fits(entry)).count()
}

/// How long a level with the delay `level_ms` sleeps before its next check. `head` is its first pending entry, if any.
pub fn sleep_ms(head: Option<&Entry>, level_ms: i64, now_ms: i64) -> i64 {
    match head {
        Some(entry) => entry.tags_code.saturating_sub(now_ms).clamp(1, CLOCK_CHECK_MS),
        None => (level_ms / 2).clamp(*IDLE_MS.start(), *IDLE_MS.end()),
    }
}

/// The pause before the next attempt, after this many earlier pauses in a row.
pub fn retry_ms(pauses: u32) -> i64 {
    RETRY_MS.start().saturating_mul(2_i64.saturating_pow(pauses)).min(*RETRY_MS.end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_proto::types::PhyOffset;

    fn entry(bytes: u32, tags_code: i64) -> Entry {
        Entry::new(PhyOffset(0), bytes, tags_code)
    }

    #[test]
    fn a_batch_ends_at_an_entry_not_yet_due_or_at_its_limits() {
        let small = vec![entry(100, 5); 1000];
        assert_eq!(due_count(&small, 10), BATCH_ENTRIES);
        assert_eq!(due_count(&[entry(100, 5), entry(100, 10), entry(100, 11), entry(100, 5)], 10), 2);
        let large = [entry(4 << 20, 5), entry(1, 5)];
        assert_eq!(due_count(&large, 10), 1, "the first entry is included whatever its size");
        let halves = [entry(BATCH_BYTES as u32 / 2, 5); 3];
        assert_eq!(due_count(&halves, 10), 2);
        assert_eq!(due_count(&[], 10), 0);
    }

    #[test]
    fn an_old_message_waits_for_the_shorter_of_two_delays() {
        let stored_for_5_s = Entry::new(PhyOffset(100), 1, 6000);
        for (level_ms, levels_since, want, why) in [
            (Some(2000), 101, 2000, "the level was shortened"),
            (Some(9000), 101, 5000, "it was lengthened"),
            (Some(9000), 100, 9000, "a slave computed the entry with other levels"),
            (None, 0, 5000, "the level was removed"),
        ] {
            assert_eq!(waits_ms(&stored_for_5_s, 1000, level_ms, levels_since), want, "{why}");
        }
    }

    #[test]
    fn a_level_sleeps_until_its_head_is_due_or_for_half_its_delay() {
        assert_eq!([0, 1030, 9000].map(|due_ms| sleep_ms(Some(&entry(1, due_ms)), 5000, 1000)), [1, 30, 100]);
        assert_eq!([10, 1000, 60_000].map(|level_ms| sleep_ms(None, level_ms, 1000)), [100, 500, 1000]);
    }

    #[test]
    fn the_retry_pause_doubles_up_to_ten_seconds() {
        assert_eq!([0, 1, 6, 7, u32::MAX].map(retry_ms), [100, 200, 6400, 10_000, 10_000]);
    }
}
