//! Retention in the tier, in two steps. Expiry raises a queue's minimum offset to the end offset that the queue had in
//! the newest span that is old enough, but not past its first *owed* message. The minimum also follows the queue's
//! *floor*, below which the broker has dropped its messages. A sweep then drops the packs that no queue needs.
//!
//! A *span* is a sequence of packs that expires as a whole. Its summary records where each queue ended then.
//! `upkeep.rs` calls both steps, and commits their results.
use crate::cache::{Cache, fetch, fetch_root, runs};
use crate::error::{Result, TierError};
use crate::format::object::ObjectId;
use crate::format::row::{PackSet, QueueId, Row};
use crate::format::summary::{RowPage, Summary};
use crate::host::{Host, OffsetOf, Progress};
use crate::manifest::change::{Change, Expiry};
use crate::manifest::rewriting::{Replacement, Rewrite};
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::{Span, State};
use crate::manifest::timeline::Timeline;
use crate::read::seek::{first_span, row_in};
use crate::write::summarize::SPAN_MS_MAX;
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tracing::warn;
use uringmq_base::units::HOUR_MS;

/// The most summaries that one call of [`SpanTimes::update`] reads, so that uploads are not delayed for long.
const SUMMARIES_MAX: usize = 64;

/// The store time of the newest message of those spans whose `last_ms` may be later. That field ascends from span to
/// span, so all spans inherit the time of one message that was stored while a clock was ahead.
#[derive(Default)]
pub(crate) struct SpanTimes(HashMap<ObjectId, i64>);

impl SpanTimes {
    pub(super) async fn update(&mut self, cache: &Cache, state: &State) -> Result<()> {
        let mut times = HashMap::new();
        let mut reads = 0;
        for span in state.spans.iter() {
            let id = span.summary.id;
            if let Some(known) = self.0.get(&id) {
                times.insert(id, *known);
            } else if span.last_ms.saturating_sub(span.first_ms) > SPAN_MS_MAX && reads < SUMMARIES_MAX {
                reads += 1;
                let summary = unless_lost(fetch_root::<Summary>(&cache.bucket, span.summary).await)?;
                let own = summary.and_then(|summary| summary.packs.iter().map(|pack| pack.last_ms).max());
                times.insert(id, own.unwrap_or(span.last_ms));
            }
        }
        self.0 = times;
        Ok(())
    }

    fn last_ms(&self, span: &Span) -> i64 {
        self.0.get(&span.summary.id).copied().unwrap_or(span.last_ms)
    }
}

/// Decides which messages expire.
pub(super) struct Rule<'a> {
    pub host: &'a dyn Host,
    pub progress: &'a Progress,
    pub timeline: Timeline,
    pub times: &'a SpanTimes,
    /// Whether store times may expire a span. If not, only the time on the manifest's clock since it was closed does.
    pub trusts_wall_clock: bool,
    /// The broker's survey, which is made only if some span is old enough.
    pub first_owed: OnceCell<OffsetOf>,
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
        let now_ms = self.progress.now_ms;
        let age_ms = i64::from(hours) * HOUR_MS;
        let cutoff_ms = self.host.cutoff_ms(now_ms, age_ms).min(now_ms - age_ms);
        let is_old =
            |span: &Span| span.log_end <= aged_to || (self.trusts_wall_clock && self.times.last_ms(span) <= cutoff_ms);
        // A time in the future says nothing about a span's age, so such a span expires with the next one that does.
        let is_ahead = |span: &Span| self.times.last_ms(span) > now_ms + HOUR_MS;
        // A restore must bring back at least what the disk had, so a span that the commit log still has does not
        // expire.
        let disk_start = state.disk_start(self.progress.log_min);
        let passed = spans.iter().take_while(|span| span.log_end <= disk_start && (is_old(span) || is_ahead(span)));
        passed.filter(|span| is_old(span)).last()
    }

    /// If the survey fails, everything counts as owed.
    async fn survey(&self) -> OffsetOf {
        match self.host.first_owed().await {
            Ok(first_owed) => first_owed,
            Err(error) => {
                if !matches!(error, TierError::Stopping) {
                    warn!(%error, "failed to find the unconsumed messages; nothing expires from the tier for now");
                }
                Arc::new(|_, _| 0)
            }
        }
    }
}

/// The ends of spans that need a sweep. An [`Expiry`] itself marks only the spans in which its whole topic has expired.
#[derive(Default)]
pub(super) struct Sweeps(BTreeSet<u64>);

impl Sweeps {
    /// The change that marks these spans: it replaces each by itself, with `needs_sweep` set.
    pub(super) fn into_change(self, state: &State) -> Option<Change> {
        let wanted = state.spans.iter().filter(|span| self.0.contains(&span.log_end));
        let spans = Vec::from_iter(wanted.map(|span| Span { needs_sweep: true, ..*span }));
        if spans.is_empty() {
            return None;
        }
        let removed = spans.iter().map(|span| span.summary.id).collect();
        Some(Change::Rewrite(Rewrite::Replaced(Box::new(Replacement { removed, spans, ..Replacement::default() }))))
    }

    /// Adds the spans that a queue leaves as its minimum rises to `min`. Returns the end of the next span.
    async fn add(
        &mut self,
        cache: &Arc<Cache>,
        state: &State,
        (id, row): (&QueueId, &Row),
        min: u64,
    ) -> Result<Option<u64>> {
        let (first, _) = first_span(cache, &state.spans, (id, row.begins), |then| then.end > row.min).await?;
        let spans = &state.spans[first..];
        let (left, _) = first_span(cache, spans, (id, row.begins), |then| then.end > min).await?;
        self.0.extend(spans[..left].iter().map(|span| span.log_end));
        Ok(spans.get(left).map(|span| span.log_end))
    }
}

/// The expiry of a topic under a retention of `hours`. It may change nothing.
pub(super) async fn expiry_of(
    cache: &Arc<Cache>,
    state: &State,
    name: &Arc<str>,
    hours: u32,
    rule: &Rule<'_>,
    sweeps: &mut Sweeps,
) -> Result<Expiry> {
    let topic = &state.topics[name];
    let mut expiry = Expiry { topic: name.clone(), hours, to: topic.expired_to, mins: Vec::new() };
    let Some(span) = rule.last_expired(state, topic.expired_to, hours) else { return Ok(expiry) };
    let first_owed = rule.first_owed.get_or_init(|| rule.survey()).await;
    let mut is_held = false;
    for (queue, row) in &topic.rows {
        let id = QueueId { topic: name.clone(), queue: *queue };
        if !row.is_empty()
            && let Some(then) = row_in(cache, span, &id, row.begins).await?
            && then.end > row.min
        {
            let min = then.end.min(first_owed(&id, row.begins));
            is_held |= min < then.end;
            if min > row.min {
                expiry.mins.push((*queue, min));
            }
        }
    }
    if !is_held {
        return Ok(Expiry { to: span.log_end, ..expiry });
    }
    // Reads skip the spans up to `to`, so it stays. The packs of the topic's other queues must go all the same.
    for (queue, min) in &expiry.mins {
        let id = QueueId { topic: name.clone(), queue: *queue };
        let next_span = sweeps.add(cache, state, (&id, &topic.rows[queue]), *min).await?;
        // An opt-out is erased up to the first owed message.
        if hours == 0 {
            sweeps.0.extend(next_span);
        }
    }
    Ok(expiry)
}

/// Raises the minimums of a topic's queues to their floors, but not into the open span, whose summary must list every
/// queue that has records in it. It may change nothing.
pub(super) async fn up_to_floors(
    cache: &Arc<Cache>,
    state: &State,
    name: &Arc<str>,
    floors: &OffsetOf,
    sweeps: &mut Sweeps,
) -> Result<Expiry> {
    let topic = &state.topics[name];
    let mut expiry = Expiry { topic: name.clone(), hours: topic.hours, to: topic.expired_to, mins: Vec::new() };
    let Some(last_span) = state.spans.last() else { return Ok(expiry) };
    for (queue, row) in &topic.rows {
        let id = QueueId { topic: name.clone(), queue: *queue };
        let floor = floors(&id, row.begins).min(row.end);
        if floor > row.min
            && let Some(then) = row_in(cache, last_span, &id, row.begins).await?
            && then.end > row.min
        {
            let min = floor.min(then.end);
            expiry.mins.push((*queue, min));
            // The span that has the new minimum can have dropped messages too.
            let next_span = sweeps.add(cache, state, (&id, row), min).await?;
            sweeps.0.extend(next_span);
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
