//! Searches for the end of a prefix where each probe is a read.
use std::ops::Range;

/// Returns the end of a prefix of `range`, such as the part that is to be dropped. `goes` says whether the first item at
/// or after a position is in the prefix, and if so, where that item ends.
///
/// The search advances from the start in growing steps, because a limit usually drops little or nothing, and a read far
/// into a queue may have to come from the tier.
pub async fn end_of_prefix<E>(
    mut range: Range<u64>,
    mut goes: impl AsyncFnMut(u64) -> Result<Option<u64>, E>,
) -> Result<u64, E> {
    let mut step = 0u64;
    while !range.is_empty() {
        let at = range.start + step.min((range.end - range.start) / 2);
        match goes(at).await? {
            Some(end) => {
                range.start = end.max(at + 1);
                step = step.saturating_mul(2) | 1;
            }
            None => range.end = at,
        }
    }
    Ok(range.start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    /// Items may be batches, and compaction leaves gaps between them.
    #[test]
    fn the_search_ends_behind_the_last_item_that_goes() {
        let items = [10..11, 11..15, 15..16, 40..41, 41..42, 42..60, 70..71];
        for going in 0..=items.len() {
            let goes = async |at: u64| {
                let found = items.iter().position(|item| item.end > at).filter(|index| *index < going);
                Ok::<_, ()>(found.map(|index| items[index].end))
            };
            let want = items[..going].last().map_or(10, |item| item.end);
            assert_eq!(block_on(end_of_prefix(10..80, goes)), Ok(want), "{going}");
        }
    }

    #[test]
    fn the_search_reads_little_beyond_what_goes() {
        for (going, reads_max) in [(0, 1), (3, 5), (1000, 21)] {
            let mut reads = Vec::new();
            let goes = async |at: u64| {
                reads.push(at);
                Ok::<_, ()>((at < going).then_some(at + 1))
            };
            assert_eq!(block_on(end_of_prefix(0..1 << 40, goes)), Ok(going));
            assert!(reads.len() <= reads_max && reads.iter().all(|at| *at <= 2 * going), "{going}: {reads:?}");
        }
    }
}
