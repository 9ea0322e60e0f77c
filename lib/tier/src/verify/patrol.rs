//! A *patrol* looks for missing objects by listing the bucket. The writer starts one periodically, and each covers a
//! part of the history, from the newest backwards. What it finds goes on the list `Replica::lost`, for a repair. It
//! does not download the objects, so it does not find damaged ones.
use super::check;
use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::object::{Kind, ObjectId, ObjectRef};
use crate::format::summary::Summary;
use crate::host::Host;
use crate::lost::{FINDING, describe};
use crate::manifest::commits::{self, COMMITS, STATES};
use crate::manifest::salvage::unless_lost;
use crate::manifest::state::State;
use crate::replica::Replica;
use futures_util::TryStreamExt;
use hashbrown::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tracing::warn;

const SPANS_AT_ONCE: usize = 16;
/// The time between two patrols, in multiples of `tieredStoreGroupCommitTimeout`.
const PERIODS: u32 = 10;

#[derive(Default)]
pub(crate) struct Patrols {
    /// When the last patrol began; `None` makes the next one due.
    pub begun: Option<Instant>,
    running: JoinSet<Result<Option<u64>>>,
    /// Where the next patrol continues; see [`patrol`].
    before: Option<u64>,
}

impl Patrols {
    pub(crate) fn start_if_due(&mut self, replica: &Arc<Replica>, period: Duration) {
        match self.running.try_join_next() {
            Some(Ok(Ok(before))) => self.before = before,
            Some(Ok(Err(error))) => warn!(%error, "failed to look for missing objects in the tier; retrying"),
            _ => {}
        }
        if self.running.is_empty() && self.begun.is_none_or(|begun| begun.elapsed() >= period * PERIODS) {
            self.begun = Some(Instant::now());
            self.running.spawn(patrol(replica.clone(), self.before));
        }
    }
}

/// Checks the manifest, the objects outside spans, and the newest spans that end before the commit log offset `before`.
/// Returns the `before` of the next patrol; `None` starts again at the newest span.
async fn patrol(replica: Arc<Replica>, before: Option<u64>) -> Result<Option<u64>> {
    let state = replica.state();
    if !lists_manifest(replica.bucket(), &state).await? {
        replica.lost.includes_manifest.store(true, Ordering::Relaxed);
    }
    check_lost(&replica).await?;
    let end = state.spans.partition_point(|span| before.is_none_or(|before| span.log_end < before));
    let start = end.saturating_sub(SPANS_AT_ONCE);
    let mut history = Vec::new();
    for span in &state.spans[start..end] {
        history.push(span.summary);
        match unless_lost(replica.cache.root::<Summary>(span.summary).await)? {
            Some(summary) => history.extend(summary.objects(span.live)),
            None => replica.lost.add(span.summary),
        }
    }
    let loose = Vec::from_iter(state.loose_objects());
    for objects in [loose, history] {
        for kind in Kind::ALL {
            for object in unlisted(replica.bucket(), kind, &objects).await? {
                replica.lost.add(object);
            }
        }
    }
    Ok((start > 0).then(|| state.spans[start].log_end))
}

/// An operator may have put objects back. Each check is a download, so this stops at the first that is still lost.
async fn check_lost(replica: &Replica) -> Result<()> {
    for object in replica.lost.objects().iter() {
        if check(replica, *object).await?.is_some() {
            break;
        }
    }
    Ok(())
}

/// A slave's task, until the broker stops. It reports the losses that its reads have met, which the master may not
/// know.
pub(crate) async fn report_losses(replica: Arc<Replica>, host: Arc<dyn Host>) -> Result<()> {
    loop {
        if check_lost(&replica).await.is_ok() {
            host.report(FINDING, describe(&replica.lost.objects()));
        }
        tokio::time::sleep(host.progress().await?.period).await;
    }
}

async fn lists_manifest(bucket: &Bucket, state: &State) -> Result<bool> {
    let listed = commits::numbers(bucket, COMMITS, state.base).await?;
    let has_commits = (state.base + 1..=state.number).all(|number| listed.binary_search(&number).is_ok());
    Ok(has_commits && (state.base == 0 || commits::numbers(bucket, STATES, state.base).await?.contains(&state.base)))
}

/// Those of `objects` that have this kind and are not in its folder. The listing ends once it has shown them all.
async fn unlisted(bucket: &Bucket, kind: Kind, objects: &[ObjectRef]) -> Result<Vec<ObjectRef>> {
    let mut wanted: HashMap<_, _> = objects.iter().filter(|of| of.id.kind == kind).map(|of| (of.id, *of)).collect();
    let Some(first) = wanted.keys().map(|id| id.log_offset).min() else { return Ok(Vec::new()) };
    let mut names = bucket.list(kind.folder(), Some(&format!("{first:020}")));
    while !wanted.is_empty()
        && let Some(name) = names.try_next().await?
    {
        if let Some(id) = ObjectId::parse(kind, &name) {
            wanted.remove(&id);
        }
    }
    Ok(wanted.into_values().collect())
}
