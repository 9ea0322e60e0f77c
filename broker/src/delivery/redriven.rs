//! Reads the *marks*, which say which of a group's dead letters were sent again.
//!
//! A mark lists the offset ranges of dead letters that were sent again. It is a message in a system topic, tagged with
//! the group and the queue. So it is as durable and as replicated as the dead letters, and stays as long as those that it
//! lists.
use crate::delivery::pop::source;
use crate::delivery::system_queue;
use hashbrown::HashMap;
use std::cell::RefCell;
use std::sync::Arc;
use uringmq_base::ranges::Ranges;
use uringmq_broker_rules::metadata::generations::remains::Undeleted;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::queues::Queue;
use uringmq_proto::body::on_call::Redriven;
use uringmq_proto::message::{self, prop};
use uringmq_proto::record::{self, Found};
use uringmq_store::StoreError;

const MARKS_PER_PAGE: usize = 256;
/// The most queues of dead letters that have a [`Summary`], and the most ranges in one.
const SUMMARIES_MAX: usize = 256;
const SUMMARY_RANGES_MAX: usize = 1024;

pub(crate) fn tag(group: &str, queue: u32) -> String {
    format!("{group}@{queue}")
}

pub(crate) struct Mark {
    /// Its offset in the queue of the marks.
    pub offset: u64,
    pub phy: u64,
    pub tag: String,
    pub ranges: Vec<(u64, u64)>,
}

/// The dead letters of one queue, as far as marks are concerned.
#[derive(Clone)]
pub(crate) struct Letters {
    /// The commit log offset of the first.
    first_phy: u64,
    undeleted: Option<Arc<Undeleted>>,
}

impl Letters {
    /// The letters from the offset `from` on, or `None` if there are none. Call on the queue's owner.
    pub(crate) async fn of(owner: &Shard, queue: &Queue, from: u64) -> Result<Option<Self>, StoreError> {
        if from >= queue.cq.max().0 {
            return Ok(None);
        }
        let first = source::read_from_queue(owner, queue.key, from as i64).await?;
        // If the record has just expired or is damaged, no mark is ruled out.
        let first_phy = first.and_then(|bytes| source::log_offset(&bytes)).unwrap_or(0);
        Ok(Some(Letters { first_phy, undeleted: owner.generations.borrow().undeleted(&queue.topic.name).cloned() }))
    }

    /// A mark that is older than the first letter may belong to a deleted topic with the same offsets. So may one from a
    /// time at which another topic had the name of one that was brought back.
    pub(crate) fn are_meant_by(&self, mark: &Mark) -> bool {
        mark.phy > self.first_phy && self.undeleted.as_ref().is_none_or(|topic| topic.existed_at(mark.phy))
    }

    fn are_same(&self, other: &Letters) -> bool {
        self.first_phy == other.first_phy
            && self.undeleted.as_ref().map(Arc::as_ptr) == other.undeleted.as_ref().map(Arc::as_ptr)
    }
}

/// What the marks below `read_to` say about `letters`.
#[derive(Clone)]
struct Summary {
    letters: Letters,
    read_to: u64,
    ranges: Ranges,
}

/// Spares a repeated query, such as the console's, the marks that an earlier one has read. Used on the owner of the
/// marks.
#[derive(Default)]
pub(crate) struct Summaries(RefCell<HashMap<String, Summary>>);

impl Summaries {
    /// The redriven ranges of `letters` in one page of marks. From offset 0, the page follows their summary.
    pub(crate) async fn page(
        &self,
        owner: &Shard,
        marks: &Queue,
        from: u64,
        tag: &str,
        letters: Letters,
    ) -> Result<Redriven, StoreError> {
        let known = self.0.borrow().get(tag).filter(|summary| summary.letters.are_same(&letters)).cloned();
        let mut summary = known.unwrap_or(Summary { letters, read_to: 0, ranges: Ranges::default() });
        let start = if from == 0 { summary.read_to } else { from };
        let end = marks.cq.max().0;
        let (found, next) = read_page(owner, marks, start, Some(tag)).await?;
        let meant = found.into_iter().filter(|mark| summary.letters.are_meant_by(mark));
        let mut ranges = Vec::from_iter(meant.flat_map(|mark| mark.ranges));
        if start == summary.read_to {
            ranges.drain(..).for_each(|(from, to)| summary.ranges.add(from, to));
            ranges.extend(summary.ranges.iter());
            summary.read_to = next.unwrap_or(end);
            // A slave's log can be truncated.
            if ranges.len() <= SUMMARY_RANGES_MAX && !owner.is_slave() {
                self.keep(tag, summary);
            }
        }
        Ok(Redriven { ranges, next })
    }

    fn keep(&self, tag: &str, summary: Summary) {
        let mut all = self.0.borrow_mut();
        if all.len() >= SUMMARIES_MAX && !all.contains_key(tag) {
            all.clear();
        }
        all.insert(tag.to_owned(), summary);
    }
}

/// Reads a page of marks from the offset `from` on, with `only` those of one tag. Also returns where the next page
/// begins, unless this is the last. Call on the owner of `marks`.
pub(crate) async fn read_page(
    owner: &Shard,
    marks: &Queue,
    from: u64,
    only: Option<&str>,
) -> Result<(Vec<Mark>, Option<u64>), StoreError> {
    let from = from.max(marks.min());
    let end = marks.cq.max().0;
    let mut page = Vec::new();
    if from >= end {
        return Ok((page, None));
    }
    let mut entries = Vec::new();
    owner.entries(marks, from, MARKS_PER_PAGE.min((end - from) as usize), &mut entries).await?;
    let next = entries.last().map(|last| last.end()).filter(|next| *next < end);
    if only.is_some() {
        entries.retain(|entry| entry.tags().is_none_or(|code| code == message::tags_code(only)));
    }
    for (entry, bytes) in entries.iter().zip(system_queue::records_of(owner, &entries).await) {
        if let Ok(Found::Record(record)) = record::parse(&bytes?.unwrap_or_default(), false)
            && let Some(tag) = message::property(record.properties, prop::TAGS)
            && only.is_none_or(|only| only == tag)
        {
            let ranges = serde_json::from_slice::<Redriven>(record.body).unwrap_or_default().ranges;
            page.push(Mark { offset: entry.base, phy: record.phy_offset as u64, tag: tag.to_owned(), ranges });
        }
    }
    Ok((page, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let mark: Redriven = serde_json::from_slice(br#"{"ranges":[[0,100],[102,103]]}"#).unwrap();
        assert_eq!((&*tag("billing", 0), mark.ranges), ("billing@0", vec![(0, 100), (102, 103)]));
    }
}
