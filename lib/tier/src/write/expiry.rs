//! Retention in the tier, in two steps. Expiry raises a queue's minimum offset to the end offset that the queue had in
//! the newest span that is old enough. A sweep then drops the packs that no queue needs.
//!
//! A *span* is a sequence of packs that expires as a whole. Its summary records where each queue ended then.
//! `upkeep.rs` calls both steps, and commits their results.
use crate::cache::{Cache, fetch, fetch_root, runs};
use crate::error::Result;
use crate::format::row::{PackSet, QueueId};
use crate::format::summary::{RowPage, Summary};
use crate::host::{Host, Progress};
use crate::manifest::change::{Change, Expiry};
use crate::manifest::state::{Span, State};
use crate::manifest::timeline::{HOUR_MS, Timeline};
use crate::read::seek::row_in;
use std::sync::Arc;

/// Decides which spans are old enough.
pub(super) struct Rule<'a> {
    pub host: &'a dyn Host,
    pub progress: &'a Progress,
    pub timeline: Timeline,
    /// Whether store times may expire a span. If not, only the time on the manifest's clock since it was closed does.
    pub trusts_wall_clock: bool,
}

impl Rule<'_> {
    /// The newest span after the commit log offset `from` that expires under a retention of `hours`.
    fn last_expired<'s>(&self, state: &'s State, from: u64, hours: u32) -> Option<&'s Span> {
        let spans = state.spans_after(from);
        if hours == 0 {
            return spans.last();
        }
        // The elapsed time since a span was closed also expires a span whose store times lie in the future.
        let closed = &state.undo.closed;
        let aged = &closed[..closed.partition_point(|(_, closed_ms)| *closed_ms <= self.timeline.ago(hours))];
        let aged_to = aged.last().map_or(0, |(log_end, _)| *log_end);
        // After a boot with a clock that was ahead, the broker's steady time stays ahead. So both clocks must agree.
        let age_ms = i64::from(hours) * HOUR_MS;
        let cutoff_ms = self.host.cutoff_ms(self.progress.now_ms, age_ms).min(self.progress.now_ms - age_ms);
        let is_old = |span: &Span| span.log_end <= aged_to || (self.trusts_wall_clock && span.last_ms <= cutoff_ms);
        // A restore must bring back at least what the disk had, so a span that the commit log still has does not
        // expire.
        let disk_start = state.disk_start(self.progress.log_min);
        spans.iter().take_while(|span| span.log_end <= disk_start && is_old(span)).last()
    }
}

/// The expiry of a topic under a retention of `hours`. It may change nothing.
pub(super) async fn expiry_of(
    cache: &Arc<Cache>,
    state: &State,
    name: &Arc<str>,
    hours: u32,
    rule: &Rule<'_>,
) -> Result<Expiry> {
    let topic = &state.topics[name];
    let mut expiry = Expiry { topic: name.clone(), hours, to: topic.expired_to, mins: Vec::new() };
    if let Some(span) = rule.last_expired(state, topic.expired_to, hours) {
        expiry.to = span.log_end;
        for (queue, row) in &topic.rows {
            let id = QueueId { topic: expiry.topic.clone(), queue: *queue };
            if !row.is_empty()
                && let Some(then) = row_in(cache, span, &id, row.begins).await?
                && then.end > row.min
            {
                expiry.mins.push((*queue, then.end));
            }
        }
    }
    Ok(expiry)
}

/// The number of messages that an expiry removes from `state`.
pub(super) fn count(state: &State, expiry: &Expiry) -> u64 {
    expiry.mins.iter().filter_map(|(queue, min)| min.checked_sub(state.row(&expiry.topic, *queue)?.min)).sum()
}

/// Returns the change that drops the span's unneeded packs, and the names of the objects that it drops.
pub(crate) async fn sweep(cache: &Cache, state: &State, span: &Span) -> Result<(Change, Vec<String>)> {
    let summary = fetch_root::<Summary>(&cache.bucket, span.summary).await?;
    let mut live = PackSet::default();
    let pages = Vec::from_iter(summary.pages.iter().map(|(_, page)| *page));
    for run in Vec::from_iter(runs(&pages, |page| *page)) {
        for page in fetch::<RowPage>(&cache.bucket, span.summary.id, run).await? {
            for (id, then) in page?.0 {
                if state.kept_row(&id, then.begins).is_some_and(|now| now.min < then.end) {
                    live = live.union(then.packs);
                }
            }
        }
    }
    let dropped = summary.objects(span.live).filter(|object| !summary.has(live, &object.id));
    let mut garbage = Vec::from_iter(dropped.map(|object| object.id.name()));
    if live.is_empty() {
        garbage.push(span.summary.id.name());
    }
    let bytes = summary.objects(live).chain([span.summary]).map(|object| object.bytes()).sum();
    Ok((Change::Swept { log_end: span.log_end, live, bytes }, garbage))
}
