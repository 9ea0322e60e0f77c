//! Completes the kept files of a restored store. A queue that has any must have them for every offset below the start
//! of its consume queue, or the broker takes the rest for lost.
//!
//! The backed-up files end where the old commit log began. The records of a compaction topic from there on are in the
//! new log. Those of other queues are in the tier, and are copied into further files.
use super::new_log::Firsts;
use super::reader::Reader;
use super::tables::Tables;
use super::{RestoreError, at};
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_broker_rules::metadata::attributes;
use uringmq_store::derived::compaction;
use uringmq_tier::{QueueId, Tier};

fn dir_of(root: &Path, topic: &str, queue: u32) -> PathBuf {
    root.join(compaction::DIR).join(topic).join(queue.to_string())
}

fn write(dir: &Path, offsets: Range<u64>, records: &[(u64, Vec<u8>)]) -> Result<(), RestoreError> {
    let (name, contents) = compaction::run_of(offsets, records);
    fs::create_dir_all(dir).and_then(|()| fs::write(dir.join(name), contents)).map_err(at(dir))
}

/// `kept_ends` says where the backed-up files of each queue end, and `logged` where it begins in the new log.
pub(super) fn complete(
    tier: &Tier,
    tables: &Tables,
    kept_ends: BTreeMap<QueueId, u64>,
    logged: &Firsts,
    root: &Path,
) -> Result<(), RestoreError> {
    for (id, kept_end) in kept_ends {
        let dir = dir_of(root, &id.topic, id.queue);
        let key = (id.topic.to_string(), id.queue);
        if tables.restarted.contains(&key) {
            fs::remove_dir_all(&dir).map_err(at(&dir))?;
            continue;
        }
        if tables.topics.topic_config_table.get(&*id.topic).is_some_and(attributes::is_compaction) {
            continue;
        }
        let end = tables.positions.ends.get(&id.topic).and_then(|ends| ends.get(&id.queue));
        if let Some(start) = logged.get(&key).or(end).filter(|start| **start > kept_end) {
            copy(Reader::new(tier, &id, kept_end), kept_end..*start, &dir)?;
        }
    }
    cover_opt_outs(tables, root)
}

/// Writes files that cover `offsets`, with the messages that the tier has of them.
fn copy(mut reader: Reader<'_>, offsets: Range<u64>, dir: &Path) -> Result<(), RestoreError> {
    let mut from = offsets.start;
    let (mut records, mut bytes) = (Vec::new(), 0);
    while let Some(stored) = reader.next()?.filter(|stored| stored.end <= offsets.end) {
        let end = stored.end;
        bytes += stored.bytes.len() as u64;
        records.push((end, stored.bytes));
        if bytes >= compaction::RUN_BYTES {
            write(dir, from..end, &std::mem::take(&mut records))?;
            from = end;
            bytes = 0;
        }
    }
    if from < offsets.end { write(dir, from..offsets.end, &records) } else { Ok(()) }
}

/// A compaction topic with `reserve.time=0` opts out of the tier, and so is restored empty. This gives it an empty file
/// for its earlier offsets.
fn cover_opt_outs(tables: &Tables, root: &Path) -> Result<(), RestoreError> {
    let opts_out = |topic| attributes::is_compaction(topic) && attributes::reserve_hours(topic) == Some(0);
    // The names come from the bucket, and become paths.
    let is_wanted =
        |name: &str| !name.contains(['/', '.']) && tables.topics.topic_config_table.get(name).is_some_and(opts_out);
    for (topic, ends) in tables.positions.ends.iter().filter(|(name, _)| is_wanted(name)) {
        for (queue, end) in ends {
            let dir = dir_of(root, topic, *queue);
            if !dir.exists() {
                write(&dir, 0..*end, &[])?;
            }
        }
    }
    Ok(())
}
