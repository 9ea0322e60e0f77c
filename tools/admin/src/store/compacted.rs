//! Reads the kept files: the messages that have outlived their commit log segment, in a directory for each queue.
//!
//! A record can be in several places: still in the log, and also in the files of each of its light queues, where it has
//! its own topic and queue offset. [`Seen`] lets a reader take it only once.
use super::ToolError;
use super::files::topics;
use super::report::{Fault, Report};
use crate::cluster::attributes::is_compacted;
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_config::store_file::ReadBlocking;
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_proto::store_files::{APACHE_COMPACTION, KEPT_LIST};
use uringmq_proto::types::PhyOffset;
use uringmq_store::derived::compaction;
use uringmq_store::derived::dispatch::{self, Dispatch};

/// The offset at which the commit log begins to have a queue's messages, by topic and queue id. Leaves out the queues
/// of which none has left the log.
pub(super) type LogStarts = BTreeMap<(String, u32), u64>;

/// The directory of one queue.
pub(super) struct KeptQueue {
    pub(super) topic: String,
    id: u32,
    /// In the order of their offsets.
    files: Vec<PathBuf>,
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the sorted paths in `dir`, or an empty list if `dir` is not a directory.
fn paths_in(dir: &Path) -> Result<Vec<PathBuf>, ToolError> {
    if !dir.is_dir() {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = paths.map_err(ToolError::io("list", dir))?;
    paths.sort();
    Ok(paths)
}

/// The queues that have kept files. Light queues come last, as [`Seen::add`] needs.
pub(super) fn queues(root: &Path) -> Result<Vec<KeptQueue>, ToolError> {
    let mut queues = Vec::new();
    for topic in paths_in(&root.join(compaction::DIR))? {
        for dir in paths_in(&topic)? {
            let Ok(id) = name_of(&dir).parse() else { continue };
            let files = paths_in(&dir)?.into_iter().filter(|path| compaction::is_run(&name_of(path))).collect();
            queues.push(KeptQueue { topic: name_of(&topic), id, files });
        }
    }
    queues.sort_by_key(|queue| names::is_light_queue(&queue.topic));
    Ok(queues)
}

impl KeptQueue {
    /// Hands each record to `each`, with its place in this queue, until that returns false. Returns the damaged files.
    pub(super) fn walk(
        &self,
        mut each: impl FnMut(&Record<'_>, &Dispatch<'_>) -> Result<bool, ToolError>,
    ) -> Result<Vec<&Path>, ToolError> {
        let mut damaged = Vec::new();
        let mut next_offset = 0;
        for path in &self.files {
            let file = fs::read(path).map_err(ToolError::io("read", path))?;
            let Some(mut records) = compaction::records_of(&file) else {
                damaged.push(path.as_path());
                continue;
            };
            while let Ok(Found::Record(record)) = record::parse(records, false) {
                records = &records[record.bytes..];
                // A crash can leave both a file and the one that replaces it.
                if let Some(place) = self.place_of(&record).filter(|place| place.queue_offset >= next_offset) {
                    next_offset = place.queue_offset + 1;
                    if !each(&record, &place)? {
                        return Ok(damaged);
                    }
                }
            }
        }
        Ok(damaged)
    }

    fn place_of<'a>(&self, record: &Record<'a>) -> Option<Dispatch<'a>> {
        let own = dispatch::of_record(record, PhyOffset(record.phy_offset as u64), &[]);
        let mut place = (own.topic == self.topic).then_some(own);
        dispatch::for_each_light_queue(&own, |light| {
            if light.topic == self.topic {
                place = Some(light);
            }
        });
        place
    }
}

/// The kept records that a reader has had.
#[derive(Default)]
pub(super) struct Seen {
    /// The offsets in each queue, by topic and queue id.
    offsets: BTreeMap<String, BTreeMap<u32, Range<u64>>>,
    /// The log offsets and store times of the records that only light queues keep.
    of_light_queues: HashSet<(i64, i64)>,
}

impl Seen {
    fn offsets(&self, topic: &str, queue: u32) -> Option<&Range<u64>> {
        self.offsets.get(topic)?.get(&queue)
    }

    /// Adds a record of `queue`. Returns false if another queue has had it.
    pub(super) fn add(&mut self, queue: &KeptQueue, record: &Record<'_>, place: &Dispatch<'_>) -> bool {
        let queues = self.offsets.entry(queue.topic.clone()).or_default();
        queues.entry(queue.id).or_insert(place.queue_offset..0).end = place.queue_offset + 1;
        if record.topic == queue.topic {
            return true;
        }
        let of_parent = self.offsets(record.topic, record.queue_id as u32);
        let is_in_parent = of_parent.is_some_and(|offsets| offsets.contains(&(record.queue_offset as u64)));
        !is_in_parent && self.of_light_queues.insert((record.phy_offset, record.store_timestamp_ms))
    }

    /// Whether the kept files of a record's queue go beyond its `place`, and so stand for it.
    pub(super) fn covers(&self, place: &Dispatch<'_>) -> bool {
        place.queued && self.offsets(place.topic, place.queue).is_some_and(|offsets| place.queue_offset < offsets.end)
    }

    /// Whether a record of the log is one that the reader has had, or that the kept files stand for.
    pub(super) fn has(&self, record: &Record<'_>) -> bool {
        self.covers(&dispatch::of_record(record, PhyOffset(record.phy_offset as u64), &[]))
            || self.of_light_queues.contains(&(record.phy_offset, record.store_timestamp_ms))
    }
}

pub(super) fn check(root: &Path, log_starts: &LogStarts, report: &mut Report) -> Result<(), ToolError> {
    let queues = queues(root)?;
    report_missing(root, &queues, log_starts, report)?;
    for queue in queues {
        report.kept_files += queue.files.len() as u64;
        let damaged = queue.walk(|record, _| {
            report.kept_records += 1;
            report.kept_bytes += record.bytes as u64;
            Ok(true)
        })?;
        for path in damaged {
            let file = path.strip_prefix(root).unwrap_or(path).display().to_string();
            report.fault(Fault { file, at: 0, what: "does not match its checksums".to_owned() });
        }
    }
    Ok(())
}

/// A queue's files cover all its offsets that have left the log. A queue without any should have some if it is in
/// `keptFiles.json`, or of a compaction topic.
fn report_missing(root: &Path, queues: &[KeptQueue], starts: &LogStarts, report: &mut Report) -> Result<(), ToolError> {
    let listed: HashSet<(String, u32)> = KEPT_LIST.read_copy(&KEPT_LIST.path(root)).unwrap_or_default();
    let topics = topics(root)?.unwrap_or_default().topic_config_table;
    // Apache's broker keeps compacted messages in a directory of its own.
    let may_be_apaches = APACHE_COMPACTION.exists(root);
    let files = BTreeMap::from_iter(queues.iter().map(|queue| ((queue.topic.as_str(), queue.id), &queue.files[..])));
    for (key @ (topic, id), start) in starts {
        let files = files.get(&(topic.as_str(), *id)).copied().unwrap_or_default();
        let compacts = !may_be_apaches && topics.get(topic).is_some_and(is_compacted);
        if files.is_empty() && !compacts && !listed.contains(key) {
            continue;
        }
        for gap in gaps(files.iter().filter_map(|path| offsets_of(path)), *start) {
            let what = format!("the file with the queue offsets {} to {} is missing", gap.start, gap.end - 1);
            report.fault(Fault { file: format!("{}/{topic}/{id}", compaction::DIR), at: 0, what });
        }
    }
    Ok(())
}

/// The queue offsets that a file covers, from its name.
fn offsets_of(path: &Path) -> Option<Range<u64>> {
    let (from, to) = path.file_stem()?.to_str()?.split_once('-')?;
    Some(from.parse().ok()?..to.parse().ok()?)
}

/// The parts of `0..end` that are in none of the `covered` ranges. Those are sorted by their starts, and may overlap.
fn gaps(covered: impl Iterator<Item = Range<u64>>, end: u64) -> Vec<Range<u64>> {
    let mut gaps = Vec::new();
    let mut reached = 0;
    for range in covered.take_while(|range| range.start < end).chain(std::iter::once(end..end)) {
        if range.start > reached {
            gaps.push(reached..range.start);
        }
        reached = reached.max(range.end);
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uncovered_offsets_below_the_log_are_gaps() {
        for (covered, missing) in [
            (vec![(0, 3), (3, 9)], vec![]),
            (vec![(0, 3), (0, 6), (3, 5), (6, 20), (30, 40)], vec![]),
            (vec![], vec![(0, 9)]),
            (vec![(2, 3), (5, 7)], vec![(0, 2), (3, 5), (7, 9)]),
            (vec![(0, 3), (12, 20)], vec![(3, 9)]),
        ] {
            let found = gaps(covered.iter().map(|(from, to)| *from..*to), 9);
            assert_eq!(Vec::from_iter(found.iter().map(|gap| (gap.start, gap.end))), missing, "{covered:?}");
        }
    }
}
