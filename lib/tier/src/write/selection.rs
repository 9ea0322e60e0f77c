//! Selects the records of the commit log that may be uploaded. Ordinary uploads (`writer.rs`) and the search for
//! missing records (`rewrite/fill.rs`) both read the log through [`Writer::select_records`].
//!
//! A topic *opts out* of the tier with a retention of 0. An opt-out or a deletion can be undone for a grace period, and
//! is then *final*. A *copy* is a topic's message that is stored in another topic: a waiting message, a retry or a dead
//! letter.
//!
//! | The topic is | Known from | Its own records | Its copies |
//! | --- | --- | --- | --- |
//! | in use | a retention above 0 | uploaded | uploaded |
//! | opting out | a retention of 0, and [`former_hours`] | uploaded | uploaded |
//! | opted out | any other retention of 0 | returned, but `packing::pack` skips them | omitted |
//! | deleted while opted out | `Host::deleted_opt_outs` | omitted | omitted |
//! | deleted, not final | `Host::deletions` | uploaded | uploaded |
//! | deleted, final | `Host::erasures` | omitted | only waiting ones omitted |
//!
//! A deleted name can be used again, so the last three rows apply only to the records before the deletion. Records that
//! were uploaded before a removal became final are erased by `rewrite/erase.rs`.
use super::copies::{held_from, holds_copies, other_topics};
use super::scan::{self, Scan};
use super::writer::Writer;
use crate::error::{Result, blocking};
use crate::host::{Progress, Retention};
use crate::log_files::LogBuffer;
use crate::manifest::state::{State, Topic};
use hashbrown::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

type Retentions = HashMap<Arc<str>, Retention>;
/// For each topic name, the commit log offset before which its records belong to a deleted topic.
type DeletedBefore = HashMap<Arc<str>, u64>;

/// A deleted topic whose records go into other packs than those of the present topic of its name. That is so if just
/// one of the two is a compaction topic, whose records go into the packs that only a restore reads.
struct UnlikePredecessor {
    topic: Arc<str>,
    /// The parts of the commit log in which it existed.
    log: Vec<Range<u64>>,
    retention: Retention,
}

impl Writer {
    /// Scans about `bytes` from the start of `range`, without the records to omit. Also returns the retention of each
    /// topic that the records belong to, which is never [`Retention::Unknown`].
    pub(super) async fn select_records(
        &self,
        range: Range<u64>,
        bytes: usize,
        buffer: LogBuffer,
        progress: &Progress,
    ) -> Result<(Scan, Retentions)> {
        let range = self.limit_to_one_generation(range).await?;
        let scan = scan::scan(&self.replica.log, &*self.host, range, bytes, self.replica.indexes_keys, buffer).await?;
        let (topics, mut scan) = blocking(move || (all_topics(&scan), scan)).await?;
        let state = self.state();
        let mut retentions = self.retentions_in(&scan.log, topics, &state, progress).await?;
        let deleted_opt_outs = self.host.deleted_opt_outs().await?.into_iter().collect();
        let deletions = self.host.deletions().await?.into_iter().collect();
        scan.opting_out = keep_former_retentions(&mut retentions, &deletions, &state);
        let final_deletions = self.host.erasures().await?.into_iter().collect();
        blocking(move || {
            // Each of the two only removes records, so their order does not matter.
            omit_final_deletions(&mut scan, &retentions, &final_deletions, &state);
            omit_opt_outs(&mut scan, &retentions, &deleted_opt_outs);
            (scan, retentions)
        })
        .await
    }

    async fn unlike_predecessors(&self) -> Result<Vec<UnlikePredecessor>> {
        let all = self.host.unlike_predecessors().await?;
        Ok(all.into_iter().map(|((topic, log), retention)| UnlikePredecessor { topic, log, retention }).collect())
    }

    /// Ends `range` where an [`UnlikePredecessor`] begins or ends, because a scan has one retention for each name.
    async fn limit_to_one_generation(&self, range: Range<u64>) -> Result<Range<u64>> {
        let parts = self.unlike_predecessors().await?.into_iter().flat_map(|predecessor| predecessor.log);
        let bounds = parts.flat_map(|part| [part.start, part.end]).filter(|at| *at > range.start);
        Ok(range.start..bounds.fold(range.end, u64::min))
    }

    /// The retention of each of `topics` for its records in the part `log` of the commit log.
    async fn retentions_in(
        &self,
        log: &Range<u64>,
        topics: Vec<Arc<str>>,
        state: &State,
        progress: &Progress,
    ) -> Result<Retentions> {
        let mut retentions: Retentions = topics.clone().into_iter().zip(self.host.retentions(topics).await?).collect();
        for (topic, retention) in &mut retentions {
            if *retention == Retention::Unknown {
                let last_known = state.topics.get(topic).map(|of| of.hours);
                *retention = Retention::Hours(last_known.unwrap_or(progress.default_hours));
            }
        }
        // Read after the retentions, so that a topic that is deleted in between is in one of the two.
        for predecessor in self.unlike_predecessors().await? {
            if predecessor.log.iter().any(|part| part.start < log.end && log.start < part.end) {
                retentions.entry(predecessor.topic).and_modify(|retention| *retention = predecessor.retention);
            }
        }
        Ok(retentions)
    }
}

/// The topics that the scanned records are stored in, and those that the copies among them belong to.
fn all_topics(scan: &Scan) -> Vec<Arc<str>> {
    let copies = scan.queues.iter().filter(|(id, _)| holds_copies(&id.topic)).flat_map(|(_, items)| items);
    let own = scan.queues.iter().map(|(id, _)| &*id.topic);
    let all: HashSet<&str> = own.chain(copies.flat_map(|item| other_topics(scan.record(item)))).collect();
    all.into_iter().map(Arc::from).collect()
}

/// Gives each topic whose opt-out is not final its former retention, and returns those topics.
fn keep_former_retentions(retentions: &mut Retentions, deletions: &DeletedBefore, state: &State) -> HashSet<Arc<str>> {
    let mut opting_out = HashSet::new();
    for (topic, retention) in retentions {
        if *retention != Retention::Hours(0) {
            continue;
        }
        // Until a deletion is committed, the manifest has the deleted topic's retention under this name. A recreated
        // topic must not inherit it.
        let has_uncommitted_deletion = deletions.get(topic).is_some_and(|at| state.lacks_deletion(topic, *at));
        if !has_uncommitted_deletion && let Some(hours) = former_hours(state, topic) {
            *retention = Retention::Hours(hours);
            opting_out.insert(topic.clone());
        }
    }
    opting_out
}

/// The retention that still applies to a topic whose retention is 0, or `None` if its opt-out takes effect now.
fn former_hours(state: &State, name: &str) -> Option<u32> {
    let topic = state.topics.get(name)?;
    let hours = state.undo.shortened.get(name).map_or(0, |former| former.hours).max(topic.hours);
    // A compaction topic needs no grace period, because its compacted files outlive the log.
    let is_compaction_topic = topic.rows.is_empty() && hours == Topic::COMPACTION_HOURS;
    if hours == 0 || is_compaction_topic { None } else { Some(hours) }
}

/// Removes the copies of opted-out topics, and both records and copies of the topics in `deleted_opt_outs`.
fn omit_opt_outs(scan: &mut Scan, retentions: &Retentions, deleted_opt_outs: &DeletedBefore) {
    let mut queues = std::mem::take(&mut scan.queues);
    for (id, items) in &mut queues {
        if !holds_copies(&id.topic) && !deleted_opt_outs.contains_key(&id.topic) {
            continue;
        }
        items.retain(|item| {
            let phy = held_from(scan.record(item)).unwrap_or(scan.phy_of(item));
            let was_opted_out = |topic: &str| deleted_opt_outs.get(topic).is_some_and(|at| phy < *at);
            let is_opted_out = |topic: &str| was_opted_out(topic) || retentions[topic] == Retention::Hours(0);
            let is_omitted = was_opted_out(&id.topic) || other_topics(scan.record(item)).any(is_opted_out);
            !is_omitted
        });
    }
    queues.retain(|(_, items)| !items.is_empty());
    scan.queues = queues;
}

/// Removes the records and waiting messages of topics whose deletion is final. Dead letters and stored retries belong
/// to their group, and stay.
///
/// `final_deletions` is the broker's list, which a new tier needs because its manifest has none. A held record (see
/// [`held_from`]) can have been stored after the deletion, so it is checked against the manifest's list too.
fn omit_final_deletions(scan: &mut Scan, retentions: &Retentions, final_deletions: &DeletedBefore, state: &State) {
    if final_deletions.is_empty() && state.rewrites.final_deletions.is_empty() {
        return;
    }
    let mut queues = std::mem::take(&mut scan.queues);
    for (id, items) in &mut queues {
        if let Some(end) = final_deletions.get(&id.topic) {
            items.retain(|item| scan.phy_of(item) >= *end);
        }
        // Waiting messages have this retention; stored retries and dead letters have their group's.
        if retentions[&id.topic] == Retention::ForRestore {
            items.retain(|item| {
                let held = held_from(scan.record(item));
                let phy = held.unwrap_or(scan.phy_of(item));
                let is_deleted = |topic: &str| {
                    final_deletions.get(topic).is_some_and(|end| phy < *end)
                        || (held.is_some() && state.has_erased(topic, phy))
                };
                !other_topics(scan.record(item)).any(is_deleted)
            });
        }
    }
    queues.retain(|(_, items)| !items.is_empty());
    scan.queues = queues;
}
