//! Keeps the messages of topics that opt out away from the bucket, including their copies in other topics.
use super::scan::{self, Item, Scan};
use super::writer::Writer;
use crate::error::{Result, blocking};
use crate::host::{Progress, Retention};
use crate::log_files::LogBuffer;
use crate::manifest::state::State;
use hashbrown::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use uringmq_proto::held;
use uringmq_proto::message::{self, prop};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};

fn holds_retries(topic: &str) -> bool {
    topic.starts_with(names::RETRY_PREFIX) || topic.starts_with(names::DLQ_PREFIX)
}

pub(super) fn holds_copies(topic: &str) -> bool {
    names::is_system_topic(topic) || holds_retries(topic)
}

/// The topic that a half, timer or delayed message is for.
fn destination_of<'r>(record: &Record<'r>) -> Option<&'r str> {
    message::property(record.properties, prop::REAL_TOPIC).filter(|_| names::is_system_topic(record.topic))
}

/// The topic that a producer sent the message to, if the record is a waiting message, a retry or a dead letter.
pub(crate) fn origin_of<'r>(record: &Record<'r>) -> Option<&'r str> {
    let destination = destination_of(record);
    let topic = destination.unwrap_or(record.topic);
    if !holds_retries(topic) {
        return destination;
    }
    let property = |name| message::property(record.properties, name);
    let popped = || names::retried_topic(property(prop::ORIGIN_GROUP)?, topic);
    property(prop::RETRY_TOPIC).or_else(popped).or_else(|| Some(topic.split_once('+')?.1))
}

/// The other topics that a stored record belongs to.
pub(super) fn other_topics(stored: &[u8]) -> impl Iterator<Item = &str> {
    let topics = match record::parse(stored, false) {
        Ok(Found::Record(record)) => [destination_of(&record), origin_of(&record)],
        _ => [None; 2],
    };
    topics.into_iter().flatten()
}

/// For a waiting message that was copied after its topic's deletion, its commit log offset from before the deletion.
pub(super) fn held_from(stored: &[u8]) -> Option<u64> {
    let Ok(Found::Record(record)) = record::parse(stored, false) else { return None };
    held::original_offset(&record)
}

fn all_topics(scan: &Scan) -> Vec<Arc<str>> {
    let copies = scan.queues.iter().filter(|(id, _)| holds_copies(&id.topic)).flat_map(|(_, items)| items);
    let own = scan.queues.iter().map(|(id, _)| &*id.topic);
    let all: HashSet<&str> = own.chain(copies.flat_map(|item| other_topics(scan.record(item)))).collect();
    all.into_iter().map(Arc::from).collect()
}

/// `deleted` has the commit log offset before which a topic's records belong to a deleted topic that had opted out.
fn omit(scan: &mut Scan, retentions: &HashMap<Arc<str>, Retention>, deleted: &HashMap<Arc<str>, u64>) {
    let mut queues = std::mem::take(&mut scan.queues);
    for (id, items) in queues.iter_mut().filter(|(id, _)| holds_copies(&id.topic) || deleted.contains_key(&id.topic)) {
        items.retain(|item| {
            let phy = held_from(scan.record(item)).unwrap_or(scan.log.start + u64::from(item.at));
            let was_out = |topic: &str| deleted.get(topic).is_some_and(|at| phy < *at);
            let is_out = |topic: &str| was_out(topic) || retentions[topic] == Retention::Hours(0);
            !was_out(&id.topic) && !other_topics(scan.record(item)).any(is_out)
        });
    }
    queues.retain(|(_, items)| !items.is_empty());
    scan.queues = queues;
}

/// Omits the messages, also the waiting ones, of topics whose deletion is final. `erased` is from the broker, because a
/// new tier knows nothing of them. Dead letters and stored retries belong to their group, and stay.
fn omit_erased(
    scan: &mut Scan,
    retentions: &HashMap<Arc<str>, Retention>,
    erased: &HashMap<Arc<str>, u64>,
    state: &State,
) {
    if erased.is_empty() && state.rewrites.deleted.is_empty() {
        return;
    }
    let mut queues = std::mem::take(&mut scan.queues);
    for (id, items) in &mut queues {
        let phy_of = |item: &Item| scan.log.start + u64::from(item.at);
        if let Some(end) = erased.get(&id.topic) {
            items.retain(|item| phy_of(item) >= *end);
        }
        if retentions[&id.topic] == Retention::ForRestore {
            items.retain(|item| {
                let held = held_from(scan.record(item));
                let phy = held.unwrap_or(phy_of(item));
                !other_topics(scan.record(item)).any(|topic| {
                    erased.get(topic).is_some_and(|end| phy < *end) || (held.is_some() && state.has_erased(topic, phy))
                })
            });
        }
    }
    queues.retain(|(_, items)| !items.is_empty());
    scan.queues = queues;
}

/// The retention that applies to a topic with a retention of 0 until its opt-out is final.
fn former_hours(state: &State, name: &str) -> Option<u32> {
    let topic = state.topics.get(name)?;
    let hours = state.undo.shortened.get(name).map_or(0, |former| former.hours).max(topic.hours);
    // A compaction topic has one hour and no rows. It loses nothing, because its compacted files outlive the log.
    (hours > u32::from(topic.rows.is_empty())).then_some(hours)
}

impl Writer {
    /// Scans about `bytes` of `range`, without the copies of messages whose topic opts out. Also returns the retention
    /// of each topic that the records belong to, which is never [`Retention::Unknown`].
    pub(crate) async fn scan(
        &self,
        range: Range<u64>,
        bytes: usize,
        buffer: LogBuffer,
        progress: &Progress,
    ) -> Result<(Scan, HashMap<Arc<str>, Retention>)> {
        // A scan has one retention for each name, so it ends where the kind of pack changes.
        let parts = self.host.unlike_predecessors().await?.into_iter().flat_map(|((_, log), _)| log);
        let changes = parts.flat_map(|part| [part.start, part.end]).filter(|at| *at > range.start);
        let range = range.start..changes.fold(range.end, u64::min);
        let scan =
            scan::scan((&self.replica.log, &*self.host), range, bytes, self.replica.indexes_keys, buffer).await?;
        let (topics, mut scan) = blocking(move || (all_topics(&scan), scan)).await?;
        let state = self.state();
        let resolve = |(topic, retention): (Arc<str>, Retention)| {
            let last_known =
                || Retention::Hours(state.topics.get(&topic).map_or(progress.default_hours, |of| of.hours));
            let retention = if retention == Retention::Unknown { last_known() } else { retention };
            (topic, retention)
        };
        let mut retentions: HashMap<_, _> =
            topics.clone().into_iter().zip(self.host.retentions(topics).await?).map(resolve).collect();
        // Read after the retentions, so that a topic that is deleted in between is in one of the two.
        for ((topic, log), own) in self.host.unlike_predecessors().await? {
            if log.iter().any(|part| part.start < scan.log.end && scan.log.start < part.end) {
                retentions.entry(topic).and_modify(|retention| *retention = own);
            }
        }
        let deleted = self.host.deleted_opt_outs().await?.into_iter().collect();
        let deletions: HashMap<_, _> = self.host.deletions().await?.into_iter().collect();
        for (topic, retention) in &mut retentions {
            // A recreated topic does not inherit the retention of its predecessor.
            if *retention == Retention::Hours(0)
                && deletions.get(topic).is_none_or(|at| !state.lacks_deletion(topic, *at))
                && let Some(hours) = former_hours(&state, topic)
            {
                *retention = Retention::Hours(hours);
                scan.opting_out.insert(topic.clone());
            }
        }
        let erased = self.host.erasures().await?.into_iter().collect();
        blocking(move || {
            omit_erased(&mut scan, &retentions, &erased, &state);
            omit(&mut scan, &retentions, &deleted);
            (scan, retentions)
        })
        .await
    }
}
