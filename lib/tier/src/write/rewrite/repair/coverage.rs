//! Checks that the packs that a listing has found are all that a span had. `repair.rs` needs that when the span's
//! summary, which lists its packs, is lost. A new summary that omitted a lost pack would make consumers skip its
//! messages without an error.
//!
//! The proof is that each queue's offsets have no gap. A *row* is the entry of a queue in the manifest or in a summary:
//! `min..end` are its unexpired offsets, and `begins` tells it from a deleted queue of the same name.
use crate::error::Result;
use crate::format::block::Block;
use crate::format::pack::PackRef;
use crate::format::row::{QueueId, SPAN_PACKS_MAX, Target};
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::Span;
use crate::read::seek::{History, row_in};
use crate::replica::Replica;
use crate::write::copies::holds_copies;
use crate::write::rewrite::contents;
use hashbrown::{HashMap, HashSet};

/// Whether each queue's offsets run without a gap from the span before, through `packs`, to the span after. Where the
/// offsets prove nothing, as many packs must have unexpired messages as the span has live ones.
pub(super) async fn is_complete(replica: &Replica, span: Span, mut packs: Vec<PackRef>) -> Result<bool> {
    let state = replica.state();
    // The queues, live or deleted, that can have unexpired messages in the span.
    let rows = state.rows().chain(state.undo.rows());
    let rows = Vec::from_iter(rows.filter(|(_, row)| !row.is_empty() && row.begins < span.log_end));
    let previous = state.spans.iter().rfind(|other| other.log_end < span.log_end);
    // By queue and generation (`Row::begins`), the offset reached so far. First that is the end of the span before.
    let mut ends = HashMap::new();
    for (id, row) in &rows {
        let before = match previous {
            Some(previous) => row_in(&replica.cache, previous, id, row.begins).await?,
            None => None,
        };
        ends.insert((id.clone(), row.begins), before.map_or(0, |before| before.end).max(row.min));
    }
    // Follow the offsets through the packs. `needed` are the packs that have unexpired messages.
    let mut with_gaps = HashSet::<QueueId>::new();
    let mut needed = HashSet::new();
    packs.sort_by_key(|pack| pack.log_end);
    for pack in &packs {
        let follow = |block: Block| {
            for (id, slot) in block.all() {
                let end = state.row_at(id, slot.phy).and_then(|row| ends.get_mut(&(id.clone(), row.begins)));
                let Some(end) = end.filter(|end| **end < slot.end()) else { continue };
                if slot.offset > *end {
                    with_gaps.insert(id.clone());
                }
                needed.insert(pack.object.id);
                *end = slot.end();
            }
        };
        contents::each_block(replica.bucket(), pack.object, follow).await?;
    }
    // Each queue's next record must continue where the packs end. Another lost object can make that unprovable.
    let next_span_end = state.spans_after(span.log_end).first().map_or(u64::MAX, |next| next.log_end);
    let mut is_proven = true;
    for (queue, row) in rows {
        let end = ends[&(queue.clone(), row.begins)];
        let history = History { cache: replica.cache.clone(), state: state.clone(), queue, row, admitted: None };
        let Some(found) = unless_lost(history.seek(Target::Offset(end), span.log_end).await)? else {
            is_proven = false;
            continue;
        };
        let has_gap = match found.map(|position| position.block.slots[position.slot]) {
            Some(next) => next.offset > end && next.phy < next_span_end,
            // No later pack has a record of the queue, so it must end here.
            None => end < row.end,
        };
        if has_gap {
            with_gaps.insert(history.queue);
        }
    }
    let live = (0..SPAN_PACKS_MAX).filter(|pack| span.live.contains(*pack)).count();
    // The tier omits the retries and dead letters of a topic whose retention is 0, so a gap in such a queue need not be
    // a loss. The manifest still knows how many packs the span had, so count them instead.
    let is_plausible = with_gaps.iter().all(|id| holds_copies(&id.topic)) && needed.len() >= live;
    Ok((is_proven && with_gaps.is_empty()) || is_plausible)
}
