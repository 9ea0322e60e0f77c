//! Retention in the tier, in two steps. Expiry raises a queue's minimum offset to the end offset that the queue had in
//! the newest span that is old enough. A sweep then deletes the packs that no queue needs. Packs are never rewritten,
//! so a shared pack stays until its last queue has expired.
use crate::cache::{Cache, fetch, fetch_root, runs};
use crate::error::Result;
use crate::format::row::{PackSet, QueueId};
use crate::format::summary::{RowPage, Summary};
use crate::host::Retention;
use crate::manifest::change::{Change, Expiry};
use crate::manifest::state::{Span, State};
use crate::read::seek::row_in;
use std::sync::Arc;

/// The expiry that is due for a topic, if any.
pub(crate) async fn expiry_of(
    cache: &Arc<Cache>,
    state: &State,
    (name, retention): (Arc<str>, Retention),
    cutoff_for_age: impl FnOnce(i64) -> i64,
) -> Result<Option<Change>> {
    let topic = &state.topics[&name];
    let hours = if let Retention::Hours(hours) = retention { hours } else { topic.hours };
    let spans = state.spans_after(topic.expired_to);
    let cutoff_ms = cutoff_for_age(i64::from(hours) * 3_600_000);
    let mut expiry = Expiry { topic: name, hours, to: topic.expired_to, mins: Vec::new() };
    if let Some(span) = spans[..spans.partition_point(|span| span.last_ms <= cutoff_ms)].last() {
        expiry.to = span.log_end;
        for (queue, row) in &topic.rows {
            let id = QueueId { topic: expiry.topic.clone(), queue: *queue };
            if !row.is_empty()
                && let Some(then) = row_in(cache, span, &id, row.begins).await?
            {
                expiry.mins.extend((then.end > row.min).then_some((*queue, then.end)));
            }
        }
    }
    Ok((expiry.to != topic.expired_to || hours != topic.hours).then_some(Change::Expired(expiry)))
}

/// Returns the change that drops the span's unneeded packs, and the names of the objects to delete after its commit.
pub(crate) async fn sweep(cache: &Cache, state: &State, span: &Span) -> Result<(Change, Vec<String>)> {
    let (summary, mut live) = (fetch_root::<Summary>(&cache.bucket, span.summary).await?, PackSet::default());
    let pages = Vec::from_iter(summary.pages.iter().map(|(_, page)| *page));
    for run in Vec::from_iter(runs(&pages, |page| *page)) {
        for page in fetch::<RowPage>(&cache.bucket, span.summary.id, run).await? {
            for (id, then) in page?.0 {
                if state.row(&id.topic, id.queue).is_some_and(|now| now.begins == then.begins && now.min < then.end) {
                    live = live.union(then.packs);
                }
            }
        }
    }
    let dropped = summary.objects(span.live).filter(|object| !summary.has(live, &object.id));
    let garbage = dropped.chain(live.is_empty().then_some(span.summary)).map(|object| object.id.name()).collect();
    let bytes = summary.objects(live).chain([span.summary]).map(|object| object.bytes()).sum();
    Ok((Change::Swept { log_end: span.log_end, live, bytes }, garbage))
}
