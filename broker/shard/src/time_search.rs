//! Finds the offset in a queue that corresponds to a store time.
use crate::Shard;
use crate::base::error::{BrokerError, tier_failed};
use crate::queue_info::{entry_from, steady_time_at, store_time_at};
use crate::queues::Queue;
use uringmq_broker_rules::metadata::snapshot::Group;
use uringmq_proto::headers::HeaderError;
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::types::QueueKey;
use uringmq_store::StoreError;

/// The `boundaryType` of a search by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the timestamp; the queue's max offset if all messages are older.
    Lower,
    /// The last message stored at or before the timestamp; the first message if all are newer.
    Upper,
}

impl Boundary {
    /// Parses the header field, ignoring case. The default is `Lower`.
    pub fn of(text: Option<&str>) -> Result<Self, BrokerError> {
        match text {
            None => Ok(Boundary::Lower),
            Some(text) if text.eq_ignore_ascii_case("lower") => Ok(Boundary::Lower),
            Some(text) if text.eq_ignore_ascii_case("upper") => Ok(Boundary::Upper),
            Some(text) => {
                Err(HeaderError::Bad { field: "boundaryType", want: "LOWER or UPPER", value: text.to_owned() }.into())
            }
        }
    }
}

/// Searches a queue of this shard by store time; see [`search`]. It compares steady times, which ascend even where the
/// clock was set back.
pub async fn offset_by_time(
    shard: &Shard,
    queue: &Queue,
    timestamp_ms: i64,
    boundary: Boundary,
) -> Result<u64, StoreError> {
    let local_min = queue.local_min();
    let max = queue.cq.max().0;
    let time_at = async |offset| steady_time_at(shard, queue, offset).await;
    let mut found = search(local_min, max, shard.clock.steady_of_date(timestamp_ms), boundary, time_at).await?;
    if found == local_min {
        found = tiered_offset(shard, queue, local_min, timestamp_ms, boundary).await?.unwrap_or(found);
    }
    if queue.cq.form() == QueueType::Plain || queue.min() == max {
        return Ok(found);
    }
    // In a batch queue, return the first offset of the matching batch, or of the last batch if all are older, as the
    // Apache broker does.
    Ok(entry_from(shard, queue, found.min(max - 1)).await?.map_or(found, |entry| entry.base))
}

/// Continues a search by timestamp in tiered storage, after the local search has returned `local_min`, the first local
/// offset. Returns `None` if `local_min` is already the correct result.
async fn tiered_offset(
    shard: &Shard,
    queue: &Queue,
    local_min: u64,
    timestamp_ms: i64,
    boundary: Boundary,
) -> Result<Option<u64>, StoreError> {
    let Some((tier, min)) = shard.tier().zip(queue.tier_min()) else { return Ok(None) };
    let from_ms = if boundary == Boundary::Lower { timestamp_ms } else { timestamp_ms.saturating_add(1) };
    if store_time_at(shard, queue, local_min).await?.is_some_and(|first_ms| first_ms < from_ms) {
        return Ok(None);
    }
    let found = Box::pin(tier.offset_at(queue.id(), from_ms)).await.map_err(tier_failed)?;
    // The tier may still have dropped messages, which lie below `min`.
    let first = found.unwrap_or(local_min).min(local_min).max(min);
    Ok(Some(if boundary == Boundary::Lower { first } else { first.saturating_sub(1).max(min) }))
}

/// The offset in `min..=max` that `boundary` asks for. `time_at` gives the store time of an offset, or `None` if the
/// message has expired. Expired offsets are at the start of the queue and are skipped.
pub async fn search<E>(
    min: u64,
    max: u64,
    timestamp_ms: i64,
    boundary: Boundary,
    time_at: impl AsyncFn(u64) -> Result<Option<i64>, E>,
) -> Result<u64, E> {
    // `low` ends just past the last message that is older (`Lower`) or not newer (`Upper`).
    let (mut low, mut high) = (min, max);
    let mut below_is_gone = true;
    while low < high {
        let middle = low + (high - low) / 2;
        let time_ms = time_at(middle).await?;
        let before = match (time_ms, boundary) {
            (None, _) => true,
            (Some(time_ms), Boundary::Lower) => time_ms < timestamp_ms,
            (Some(time_ms), Boundary::Upper) => time_ms <= timestamp_ms,
        };
        if before {
            low = middle + 1;
            below_is_gone = time_ms.is_none();
        } else {
            high = middle;
        }
    }
    Ok(match boundary {
        Boundary::Lower => low,
        Boundary::Upper if below_is_gone => low,
        Boundary::Upper => low - 1,
    })
}

/// The offset of the first message that a queue has got since the creation of `group`, if that time is known.
pub async fn offset_at_creation(owner: &Shard, queue: &Queue, group: &Group) -> Result<Option<u64>, StoreError> {
    let Some(created_ms) = group.config.created_ms else { return Ok(None) };
    offset_by_time(owner, queue, created_ms, Boundary::Lower).await.map(Some)
}

/// The target offset of a reset by time, on the queue's owner. A negative time means the end of the queue.
pub async fn time_target(owner: &Shard, key: QueueKey, timestamp_ms: i64) -> Result<u64, StoreError> {
    match owner.queues.get(key) {
        None => Ok(0),
        Some(queue) if timestamp_ms < 0 => Ok(queue.cq.max().0),
        Some(queue) => offset_by_time(owner, &queue, timestamp_ms, Boundary::Lower).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    /// Searches a queue that starts at offset 10 and has these store times. `None` marks an expired message.
    fn found(times: &[Option<i64>], timestamp_ms: i64, boundary: Boundary) -> u64 {
        let max = 10 + times.len() as u64;
        let time_at = async |offset: u64| Ok::<_, ()>(times[(offset - 10) as usize]);
        block_on(search(10, max, timestamp_ms, boundary, time_at)).expect("no error is made here")
    }

    /// Compares the binary search with a linear scan. A time after the last message must give the queue's end for
    /// `Lower`.
    #[test]
    fn search_by_time_agrees_with_a_linear_scan() {
        let tables: [&[i64]; 5] = [&[], &[100], &[100, 200, 300], &[100, 100, 200, 200, 200, 300], &[5; 7]];
        for times in tables {
            let some: Vec<Option<i64>> = times.iter().copied().map(Some).collect();
            for timestamp_ms in [i64::MIN, -1, 0, 4, 5, 6, 99, 100, 101, 200, 250, 300, 301, i64::MAX] {
                let older = times.iter().filter(|time| **time < timestamp_ms).count() as u64;
                assert_eq!(found(&some, timestamp_ms, Boundary::Lower), 10 + older, "{times:?} {timestamp_ms}");
                let not_newer = times.iter().filter(|time| **time <= timestamp_ms).count() as u64;
                let upper = 10 + not_newer.saturating_sub(1);
                assert_eq!(found(&some, timestamp_ms, Boundary::Upper), upper, "{times:?} {timestamp_ms}");
            }
        }
    }

    #[test]
    fn expired_messages_are_skipped() {
        let times = [None, None, None, Some(300), Some(400)];
        for timestamp_ms in [-1, 0, 300] {
            assert_eq!(found(&times, timestamp_ms, Boundary::Lower), 13);
            assert_eq!(found(&times, timestamp_ms, Boundary::Upper), 13, "never below the first kept");
        }
        assert_eq!(found(&times, 301, Boundary::Lower), 14);
        assert_eq!((found(&times, 401, Boundary::Lower), found(&times, 401, Boundary::Upper)), (15, 14));
        assert_eq!(found(&[None, None], 5, Boundary::Upper), 12, "nothing is left");
    }

    #[test]
    fn the_boundary_type_is_case_insensitive() {
        for (text, want) in
            [(None, Boundary::Lower), (Some("LOWER"), Boundary::Lower), (Some("Upper"), Boundary::Upper)]
        {
            assert_eq!(Boundary::of(text).expect("a boundary"), want);
        }
        assert!(matches!(Boundary::of(Some("middle")), Err(BrokerError::Header(_))));
    }
}
