//! Opens a crashed store with the real recovery code and compares all of it with the model. Any mismatch panics with a
//! description.
use super::machine::{Machine, load_table, map_of, queue_dir};
use super::model::{Model, QueueId};
use super::plan::{Plan, segment_path};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use uringmq_proto::queue_entry::Entry;
use uringmq_proto::record::{self, Found};
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_store::commit_log::log_reader::LogReader;
use uringmq_store::derived::consume_queue::ConsumeQueue;
use uringmq_store::io::sim::SimIo;
use uringmq_store::recovery::open::RepairReport;
use uringmq_store::state::checkpoint;

/// Recovers the store and checks it against `model`, whose first `required` records must have survived. Returns the
/// opened store and its record count, including expired records.
pub(crate) async fn judge(io: SimIo, plan: &Plan, model: &Model, required: usize, what: &str) -> (Machine, usize) {
    judge_index_times(&io, &plan.config.root, what);
    let opened = Machine::open(io.clone(), &plan.config).await;
    let machine = opened.unwrap_or_else(|e| panic!("{what}: does not open: {e}"));
    let on_panic = ReportOnPanic(&machine.opened.report, machine.opened.min.0, machine.opened.end.0);
    let count = judge_log(&machine, model, required, what);
    judge_damage(&machine, model, count, what);
    judge_queues(&machine, model, count, what).await;
    judge_index(&machine, model, count, what).await;
    judge_tables(&io, model, what).await;
    let claimed = checkpoint::read(&io, &plan.config.root).await.expect("readable").logics_phy;
    assert!(claimed < machine.opened.end || claimed.0 == 0, "{what}: the checkpoint at {claimed} is past the end");
    drop(on_panic);
    (machine, count)
}

/// Asserts that no index header is newer than the checkpoint, since the Apache broker deletes such files after an
/// unclean shutdown.
fn judge_index_times(io: &SimIo, root: &Path, what: &str) {
    let time_at = |path: &Path, at: usize| {
        let bytes = io.contents(path).unwrap_or_default();
        bytes.get(at..at + 8).map_or(0, |time| i64::from_be_bytes(time.try_into().expect("8 bytes")))
    };
    let covered = time_at(&root.join("checkpoint"), 16);
    for path in io.paths().iter().filter(|path| path.starts_with(root.join("index"))) {
        let end = time_at(path, 8);
        assert!(end <= covered, "{what}: {} ends at {end}, the checkpoint says {covered}", path.display());
    }
}

/// Prints the repair report and the log's bounds if a check panics.
struct ReportOnPanic<'a>(&'a RepairReport, u64, u64);

impl Drop for ReportOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() && std::thread::current().name() != Some(super::seeded_bugs::THREAD) {
            eprintln!("log {}..{}, {:?}", self.1, self.2, self.0);
        }
    }
}

/// Reads the segment files of all log directories, keyed by start offset.
fn segments(io: &SimIo, dirs: &[PathBuf], segment_bytes: u64, what: &str) -> BTreeMap<u64, Vec<u8>> {
    let files = io.paths().into_iter().filter(|p| dirs.iter().any(|dir| p.parent() == Some(dir)));
    let named = files.filter_map(|path| {
        let start = path.file_name()?.to_str()?.parse::<u64>().ok()?;
        let bytes = io.contents(&path).expect("a file");
        assert_eq!(bytes.len() as u64, segment_bytes, "{what}: segment {start} has another length");
        Some((start, bytes))
    });
    let mut segments = BTreeMap::new();
    for (start, bytes) in named {
        assert!(segments.insert(start, bytes).is_none(), "{what}: segment {start} is in two directories");
    }
    segments
}

/// Scans the segments as Apache's recovery would. Asserts that the records match the model in order, followed only by
/// zeros, and returns their count.
fn judge_log(machine: &Machine, model: &Model, required: usize, what: &str) -> usize {
    let (min, end) = (machine.opened.min.0, machine.opened.end.0);
    assert!(min <= model.floor, "{what}: the log begins at {min}, nothing above {} was removed", model.floor);
    let first = model.log.partition_point(|sent| sent.phy < min);
    let bytes = machine.config.segment_bytes;
    let files = segments(&machine.io, machine.config.log_dirs.all(), bytes, what);
    let mut at = min;
    let mut count = first;
    'walk: while let Some(file) = files.get(&(at - at % bytes)) {
        let mut inside = (at % bytes) as usize;
        while inside < file.len() {
            let bad = model.log.get(count).filter(|sent| sent.phy == at && model.bad.contains(&at));
            match record::parse(&file[inside..], true) {
                _ if bad.is_some() => {
                    inside += bad.map_or(0, |sent| sent.bytes.len());
                    count += 1;
                }
                Ok(Found::Blank { bytes: rest }) => {
                    assert_eq!(inside + rest, file.len(), "{what}: a blank of another length at {at}");
                    inside += rest;
                }
                Ok(Found::Record(found)) if found.phy_offset as u64 == at => {
                    let sent = model.log.get(count);
                    let same = sent.is_some_and(|s| s.phy == at && s.bytes == file[inside..inside + found.bytes]);
                    assert!(same, "{what}: the record at {at} was never sent: {found:?}, should be {sent:?}");
                    inside += found.bytes;
                    count += 1;
                }
                _ => {
                    let zeros = file[inside..].iter().all(|b| *b == 0);
                    assert!(zeros, "{what}: bytes past the end at {at} could become a record");
                    break 'walk;
                }
            }
            at = at - at % bytes + inside as u64;
        }
    }
    assert_eq!(at, end, "{what}: recovery says the log ends at {end}");
    assert!(count >= required, "{what}: {count} records of {required} acknowledged ones, the log ends at {end}");
    for (start, file) in files.range(at.next_multiple_of(bytes).max(at + 1)..) {
        assert!(file.iter().all(|b| *b == 0), "{what}: segment {start} past the end {end} is not zeros");
    }
    count
}

/// Asserts that the damaged ranges in the repair report cover exactly the corrupted records that recovery scanned.
fn judge_damage(machine: &Machine, model: &Model, count: usize, what: &str) {
    let report = &machine.opened.report;
    let stored = || model.log[..count].iter().filter(|sent| sent.phy >= machine.opened.min.0);
    for (from, to) in &report.damaged {
        let mut inside =
            stored().filter(|sent| sent.phy < *to && *from < sent.phy + sent.bytes.len() as u64).peekable();
        assert_eq!(inside.peek().map(|sent| sent.phy), Some(*from), "{what}: damage at {from}..{to}");
        let whole = inside.find(|sent| !model.bad.contains(&sent.phy));
        assert_eq!(whole, None, "{what}: an intact record is reported as damage at {from}..{to}");
    }
    for sent in stored().filter(|sent| model.bad.contains(&sent.phy) && sent.phy >= report.scanned_from) {
        let reported = report.damaged.iter().any(|(from, to)| (from..to).contains(&&sent.phy));
        // Corruption in the log's last block can disappear, because the next append rewrites that block from memory.
        let healed = || stored_bytes(machine, sent.phy, sent.bytes.len()) == sent.bytes;
        assert!(reported || healed(), "{what}: corrupt record at {} was scanned but not reported", sent.phy);
    }
}

fn stored_bytes(machine: &Machine, phy: u64, bytes: usize) -> Vec<u8> {
    let inside = phy % machine.config.segment_bytes;
    let path = segment_path(&machine.io, &machine.config, phy);
    machine.io.contents(&path).expect("a segment")[inside as usize..][..bytes].to_vec()
}

async fn judge_queues(machine: &Machine, model: &Model, count: usize, what: &str) {
    let min = machine.opened.min;
    let expected = model.queues(count);
    let unknown = |id: &QueueId| model.deleting.as_ref() == Some(&id.0);
    for (id, queue) in machine.queues.iter().filter(|(id, _)| !unknown(id)) {
        let known = expected.get(id).and_then(|entries| entries.last()).map_or(0, Entry::end);
        assert_eq!(queue.max().0, known, "{what}: next offset of {id:?}");
    }
    let reader = LogReader::new(machine.io.clone(), &machine.config);
    let bodies: BTreeMap<u64, &[u8]> = model.log[..count].iter().map(|s| (s.phy, &s.bytes[..])).collect();
    for (id, entries) in expected.iter().filter(|(id, _)| !unknown(id)) {
        let Some(queue) = machine.queues.get(id) else {
            panic!("{what}: {id:?} with {} entries is gone", entries.len())
        };
        let gone = entries.partition_point(|e| e.phy < min);
        let bad = |at: usize| model.bad.contains(&entries[at].phy.0);
        let first = entries.partition_point(|e| e.base < queue.min().0);
        let whole = entries.get(first).map_or(queue.max().0, |e| e.base) == queue.min().0;
        let right = whole && first >= gone && (gone..first).all(bad);
        assert!(right, "{what}: first offset of {id:?} is {first}, not {gone}; the log begins at {min}");
        let mut at = first;
        while at < entries.len() {
            let mut found = Vec::new();
            let read = queue.read(QueueOffset(entries[at].base), 16, &mut found).await;
            read.unwrap_or_else(|e| panic!("{what}: {id:?} at {at}: {e}"));
            assert!(!found.is_empty(), "{what}: {id:?} at {at}: nothing");
            judge_units(queue, &found, &format!("{what}: {id:?}")).await;
            for entry in found {
                // The model has no extension addresses; the tag code is already resolved.
                let entry = Entry { unit: 0, ..entry };
                if entry.is_hole() && entry.count > 1 {
                    // One hole for several lost records.
                    let to = entries.partition_point(|e| e.base < entry.end());
                    let right =
                        entry.base == entries[at].base && (at..to).all(bad) && entries[to - 1].end() == entry.end();
                    assert!(right, "{what}: {id:?} has {entry:?} at {at}");
                    at = to;
                    continue;
                }
                let lost = bad(at) && entry.is_hole() && entry.count == entries[at].count;
                let same = lost || entry == entries[at];
                assert!(same, "{what}: entry {at} of {id:?} in {}: {entry:?}", queue_dir(id).display());
                if !bad(at) {
                    let mut bytes = Vec::new();
                    let read = reader.read_record(entry.phy, entry.bytes, machine.log.written(), &mut bytes).await;
                    read.unwrap_or_else(|e| panic!("{what}: {id:?} at {at}: {e}"));
                    assert_eq!(bytes, bodies[&entry.phy.0], "{what}: record {at} of {id:?}");
                }
                at += 1;
            }
        }
    }
}

/// Asserts that each entry's extension unit is the one it was appended with. Entries rebuilt by recovery have no unit.
async fn judge_units(queue: &ConsumeQueue<SimIo>, entries: &[Entry], what: &str) {
    for entry in entries.iter().filter(|entry| entry.unit != 0) {
        assert!(entry.tags().is_some(), "{what}: the unit of {entry:?} is not there");
    }
    let judge = |index: usize, _: i64, map: &[u8]| {
        assert_eq!(map, map_of(entries[index].phy), "{what}: the unit of {:?}", entries[index]);
    };
    let looked = queue.units(entries, judge).await;
    looked.unwrap_or_else(|e| panic!("{what}: units: {e}"));
}

/// Asserts that a key query finds each intact record exactly once.
async fn judge_index(machine: &Machine, model: &Model, count: usize, what: &str) {
    if !machine.config.index_enabled {
        return;
    }
    let stored = model.log[..count].iter().enumerate().filter(|(_, s)| s.phy >= machine.opened.min.0);
    // Queries are slow, so check the newest 24 records and a varying sixth of the rest.
    let asked = stored.filter(|(n, _)| n + 24 >= count || (n + what.len() + count).is_multiple_of(6));
    for (_, sent) in asked {
        let hash = record::index_hash(&sent.topic, &sent.key);
        let found = machine.index.query(hash, 64, 0, i64::MAX).await;
        let found = found.unwrap_or_else(|e| panic!("{what}: key {}: {e}", sent.key));
        let times = found.iter().filter(|phy| phy.0 == sent.phy).count();
        let wanted = usize::from(!model.bad.contains(&sent.phy));
        assert!(
            (wanted..=1).contains(&times),
            "{what}: key {} of the record at {} leads to {found:?}",
            sent.key,
            sent.phy
        );
        let behind = found.iter().find(|phy| **phy >= machine.opened.end);
        assert_eq!(behind, None::<&PhyOffset>, "{what}: key {} points past the end", sent.key);
    }
}

/// Asserts that each table holds its last successful save or a later attempt, or its backup if the main file was
/// corrupted.
async fn judge_tables(io: &SimIo, model: &Model, what: &str) {
    for (n, table) in model.tables.iter().enumerate() {
        let loaded = load_table(io, n).await;
        let version = loaded.unwrap_or_else(|e| panic!("{what}: {e}")).unwrap_or(0);
        let right = table.valid_versions();
        assert!(right.contains(&version), "{what}: table {n} has version {version}, of {right:?}");
    }
}
