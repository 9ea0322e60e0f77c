//! Compaction on the simulated disk: what a pass keeps, crashes at every operation, gaps and damage.
use super::*;
use crate::io::sim::{Faults, SimIo, block_on};
use std::collections::BTreeMap;
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::record::{self, Found, NewRecord};

const ROOT: &str = "/s";
const ALL_TOMBSTONES: i64 = i64::MAX;

fn disk(seed: u64) -> SimIo {
    let io = SimIo::new(seed, Faults::none());
    io.plant_dir(Path::new(ROOT));
    io
}

fn loaded(io: &SimIo) -> Result<KeptFiles<SimIo>, StoreError> {
    let kept = KeptFiles::new(io.clone(), Path::new(ROOT), "T", 3, QueueType::Plain);
    block_on(kept.load()).map(|()| kept)
}

/// Encodes a record with the given `sys_flag`. `offset` is both its queue offset and its store timestamp.
fn flagged(offset: u64, key: &str, body: &str, sys_flag: i32) -> Vec<u8> {
    let (host, mut stored) = ("127.0.0.1:1".parse().unwrap(), Vec::new());
    let new = NewRecord {
        topic: "T",
        queue_id: 3,
        flag: 0,
        sys_flag,
        born_timestamp_ms: 0,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: body.as_bytes(),
        properties: &format!("KEYS\u{1}{key}\u{2}"),
        more_properties: "",
    };
    record::encode(&mut stored, &new).unwrap();
    record::patch(&mut stored, offset, offset * 1000, offset as i64);
    stored
}

/// Offset, key and body.
type Row = (u64, String, String);

fn row(offset: u64, key: &str, body: &str) -> Row {
    (offset, key.into(), body.into())
}

fn add(kept: &KeptFiles<SimIo>, offsets: Range<u64>, rows: &[Row]) -> Result<(), StoreError> {
    block_on(async {
        let mut draft = kept.draft(offsets.start).await?;
        for (offset, key, body) in rows {
            assert!(draft.push(*offset, &flagged(*offset, key, body, 0)).await?);
        }
        kept.add(draft, offsets.end).await
    })
}

/// Reads back all messages the way a consumer would.
fn rows(kept: &KeptFiles<SimIo>) -> Result<Vec<Row>, StoreError> {
    let mut entries: Vec<Entry> = Vec::new();
    loop {
        let before = entries.len();
        block_on(kept.entries(entries.last().map_or(0, Entry::end), 32, &mut entries))?;
        if entries.len() == before {
            break;
        }
    }
    let read = entries.iter().map(|entry| {
        let mut stored = Vec::new();
        assert!(block_on(kept.record(entry.base, &mut stored))?);
        let Ok(Found::Record(record)) = record::parse(&stored, true) else { panic!("no record at {}", entry.base) };
        let key = message::property(record.properties, prop::KEYS).unwrap_or_default();
        Ok(row(entry.base, key, std::str::from_utf8(record.body).unwrap()))
    });
    read.collect()
}

/// Returns the key-value state that results from applying these messages in order.
fn state(rows: &[Row]) -> BTreeMap<&str, &str> {
    let mut state: BTreeMap<_, _> = rows.iter().map(|(_, key, body)| (&**key, &**body)).collect();
    state.retain(|_, body| !body.is_empty());
    state
}

#[test]
fn a_pass_keeps_the_newest_message_of_each_key_and_those_without_one() {
    let io = disk(1);
    let kept = loaded(&io).unwrap();
    add(&kept, 0..4, &[row(0, "a", "1"), row(1, "b", "2"), row(2, "", "3"), row(3, "a b", "4")]).unwrap();
    add(&kept, 4..9, &[row(4, "a", "5"), row(5, "", "6"), row(6, "a", "7")]).unwrap();
    assert!(kept.wants_pass());
    assert_eq!(block_on(kept.compact(0)).unwrap(), 2 * flagged(0, "a", "1", 0).len() as u64);
    let left = [row(1, "b", "2"), row(2, "", "3"), row(3, "a b", "4"), row(5, "", "6"), row(6, "a", "7")];
    assert_eq!(rows(&kept).unwrap(), left);
    assert!(!block_on(kept.record(4, &mut Vec::new())).unwrap() && !kept.wants_pass());
    assert_eq!(block_on(io.list(&kept.dir)).unwrap().len(), 1);
    let again = loaded(&io.after_crash()).unwrap();
    assert_eq!((rows(&again).unwrap(), again.start(), again.end()), (left.to_vec(), Some(0), 9));
}

#[test]
fn a_tombstone_removes_its_key_and_stays_for_its_time() {
    let kept = loaded(&disk(1)).unwrap();
    add(&kept, 0..3, &[row(0, "a", "1"), row(1, "b", "2"), row(2, "a", "")]).unwrap();
    block_on(kept.compact(2)).unwrap();
    assert_eq!(rows(&kept).unwrap(), [row(1, "b", "2"), row(2, "a", "")]);
    add(&kept, 3..4, &[row(3, "c", "4")]).unwrap();
    block_on(kept.compact(3)).unwrap();
    assert_eq!(rows(&kept).unwrap(), [row(1, "b", "2"), row(3, "c", "4")]);
}

#[test]
fn an_inner_batch_is_kept_whole() {
    let kept = loaded(&disk(1)).unwrap();
    let mut draft = block_on(kept.draft(0)).unwrap();
    assert!(block_on(draft.push(0, &flagged(0, "a", "many", sys_flag::INNER_BATCH))).unwrap());
    assert!(block_on(draft.push(1, &flagged(1, "a", "one", 0))).unwrap());
    for (offset, stored) in [(1, flagged(1, "a", "again", 0)), (2, flagged(9, "a", "far", 0)), (2, b"none".to_vec())] {
        assert!(!block_on(draft.push(offset, &stored)).unwrap());
    }
    block_on(kept.add(draft, 2)).unwrap();
    assert_eq!(block_on(kept.compact(0)).unwrap(), 0);
    assert_eq!(rows(&kept).unwrap(), [row(0, "a", "many"), row(1, "a", "one")]);
}

/// Generates 900 random updates and deletions over 400 keys.
fn history() -> Vec<Row> {
    let mut random = fastrand::Rng::with_seed(7);
    let update = |offset| {
        let body = if random.u8(..8) == 0 { String::new() } else { format!("{offset:0400}") };
        (offset, format!("k{}", random.u32(..400)), body)
    };
    (0..900).map(update).collect()
}

/// Adds the rest of `history` to `kept` in runs of 150 messages, compacting along the way. Sets `durable` to the end
/// offset of the last run added successfully.
fn copy_and_compact(kept: &KeptFiles<SimIo>, history: &[Row], durable: &mut u64) -> Result<(), StoreError> {
    for (nth, portion) in history[kept.end() as usize..].chunks(150).enumerate() {
        add(kept, kept.end()..kept.end() + 150, portion)?;
        *durable = kept.end();
        while nth % 3 != 1 && kept.wants_pass() {
            block_on(kept.compact(ALL_TOMBSTONES))?;
        }
    }
    Ok(())
}

#[test]
fn no_crash_loses_a_value_or_restores_a_deleted_one() {
    let history = history();
    for operation in 0.. {
        let (io, mut durable) = (disk(operation), 0);
        let kept = loaded(&io).unwrap();
        io.set_faults(Faults::crash_at(io.operations() + operation));
        if copy_and_compact(&kept, &history, &mut durable).is_ok() {
            assert!(operation > 100 && kept.runs.borrow().len() > 1, "{operation} operations");
            return assert!(rows(&kept).unwrap().len() < 600);
        }
        for after in [io.after_crash(), io.after_kill()] {
            let kept = loaded(&after).unwrap();
            assert!(kept.end() >= durable && kept.gap_below(kept.end()).is_none(), "at {operation}");
            assert_eq!(state(&rows(&kept).unwrap()), state(&history[..kept.end() as usize]), "at {operation}");
            copy_and_compact(&kept, &history, &mut 0).unwrap();
            assert_eq!(state(&rows(&kept).unwrap()), state(&history), "at {operation}");
            assert_eq!(block_on(after.list(&kept.dir)).unwrap().len(), kept.runs.borrow().len(), "at {operation}");
        }
    }
}

/// The messages at `offsets`, of which each has its own key.
fn numbered(offsets: Range<u64>) -> Vec<Row> {
    offsets.map(|offset| row(offset, &format!("k{offset}"), "v")).collect()
}

/// Files that begin at offset 5, with `count` runs of ten messages.
fn with_runs(io: &SimIo, count: u64) -> KeptFiles<SimIo> {
    let kept = loaded(io).unwrap();
    block_on(kept.begin_at(5)).unwrap();
    for from in (5..).step_by(10).take(count as usize) {
        add(&kept, from..from + 10, &numbered(from..from + 10)).unwrap();
    }
    kept
}

#[test]
fn only_a_consumer_gets_blocks_ahead_and_none_is_read_twice() {
    let io = disk(1);
    let kept = loaded(&io).unwrap();
    let all = Vec::from_iter((0..12).map(|offset| row(offset, "k", &"v".repeat(run::BLOCK_BYTES))));
    add(&kept, 0..12, &all).unwrap();
    let reads_for = |offset| {
        let before = io.counts().reads;
        assert!(block_on(kept.record(offset, &mut Vec::new())).unwrap());
        io.counts().reads - before
    };
    assert_eq!([9, 3].map(reads_for), [1, 1]);
    kept.release_cache();
    assert_eq!(Vec::from_iter((0..12).map(reads_for)), [1, 4, 0, 0, 0, 4, 0, 0, 0, 3, 0, 0]);
}

#[test]
fn a_release_deletes_whole_runs_and_leaves_no_gap() {
    let io = disk(1);
    let kept = with_runs(&io, 3);
    for (below, offsets, files) in [(14, Some(5..35), 4), (24, Some(15..35), 3), (u64::MAX, None, 1)] {
        block_on(kept.release_below(below)).unwrap();
        let again = loaded(&io.after_crash()).unwrap();
        assert_eq!((kept.offsets(), again.offsets()), (offsets.clone(), offsets.clone()), "below {below}");
        assert_eq!(rows(&again).unwrap(), numbered(offsets.unwrap_or_default()));
        assert_eq!((again.gap_below(35), block_on(io.list(&kept.dir)).unwrap().len()), (None, files));
    }
}

#[test]
fn a_crash_leaves_a_release_a_cut_or_a_merge_undone_or_whole() {
    for (edit, start) in [("release", 25), ("cut", 8), ("merge", 5)] {
        for operation in 0.. {
            let io = disk(operation);
            let kept = with_runs(&io, 16);
            io.set_faults(Faults::crash_at(io.operations() + operation));
            let outcome = match edit {
                "release" => block_on(kept.release_below(30)),
                "cut" => block_on(kept.cut_below(8)).map(drop),
                _ => block_on(kept.merge_small()),
            };
            for after in [io.after_crash(), io.after_kill()] {
                let again = loaded(&after).unwrap();
                let offsets = rows(&again).unwrap()[0].0..again.end();
                assert!(offsets == (start..165) || (outcome.is_err() && offsets == (5..165)), "{edit} at {operation}");
                assert_eq!((rows(&again).unwrap(), again.gap_below(165)), (numbered(offsets), None));
            }
            if outcome.is_ok() {
                assert_eq!((rows(&kept).unwrap(), kept.damaged()), (numbered(start..165), None), "{edit}");
                assert_eq!(kept.runs.borrow().len() == 2, edit == "merge");
                break;
            }
        }
    }
}

#[test]
fn messages_before_the_first_count_as_missing_until_their_last_part_is_fetched() {
    let io = disk(1);
    let kept = with_runs(&io, 1);
    block_on(kept.begin_at(9)).unwrap();
    assert_eq!(kept.offsets(), Some(5..15), "a later start releases nothing");
    block_on(kept.begin_at(1)).unwrap();
    for (missing, to) in [(1..5, 3), (3..5, 5)] {
        assert!(kept.damaged() == Some(missing.clone()) && rows(&kept).is_err());
        let mut draft = block_on(kept.replacement(&missing)).unwrap();
        for (offset, key, body) in numbered(missing.start..to) {
            assert!(block_on(draft.push(offset, &flagged(offset, &key, &body, 0))).unwrap());
        }
        block_on(kept.replace_damaged_to(&missing, draft, to)).unwrap();
    }
    assert_eq!(rows(&loaded(&io.after_crash()).unwrap()).unwrap(), numbered(1..15));
}

#[test]
fn sizes_and_ages_are_known_from_any_offset() {
    let kept = with_runs(&disk(1), 3);
    for from in [0, 5, 7, 15, 34, 35] {
        let size = |(offset, key, body): Row| flagged(offset, &key, &body, 0).len() as u64;
        let bytes: u64 = numbered(from.max(5)..35).into_iter().map(size).sum();
        assert_eq!(block_on(kept.bytes_from(from)).unwrap(), bytes, "from {from}");
    }
    let first_young = |cutoff_ms| block_on(kept.first_young(|stored| stored.ms < cutoff_ms)).unwrap();
    assert_eq!([14, 15, 34, 35].map(first_young), [Some(5), Some(15), Some(25), None]);
}

#[test]
fn a_pass_leaves_a_gap_open() {
    let kept = loaded(&disk(1)).unwrap();
    add(&kept, 2..4, &[row(2, "a", "1")]).unwrap();
    add(&kept, 6..8, &[row(6, "b", "2")]).unwrap();
    block_on(kept.compact(0)).unwrap();
    assert_eq!((kept.gap_below(1), kept.gap_below(9)), (Some(0..1), Some(0..2)));
    add(&kept, 0..2, &[]).unwrap();
    assert_eq!((kept.gap_below(4), kept.gap_below(9)), (None, Some(4..6)));
    add(&kept, 4..6, &[row(5, "c", "3")]).unwrap();
    assert_eq!((kept.gap_below(8), kept.gap_below(9)), (None, Some(8..9)));
    assert_eq!(rows(&kept).unwrap(), [row(2, "a", "1"), row(5, "c", "3"), row(6, "b", "2")]);
}

#[test]
fn damage_anywhere_in_a_run_is_reported_with_its_path() {
    let io = disk(1);
    add(&loaded(&io).unwrap(), 0..1, &[row(0, "a", "1")]).unwrap();
    let path = Path::new("/s/compacted/T/3/00000000000000000000-00000000000000000001.new");
    for at in 0..io.contents(path).unwrap().len() as u64 {
        assert!(records_of(&io.contents(path).unwrap()).is_some() && io.flip_bit(path, at, 7));
        assert!(records_of(&io.contents(path).unwrap()).is_none(), "byte {at}");
        let error = loaded(&io).and_then(|kept| rows(&kept)).expect_err(&format!("byte {at}")).to_string();
        assert!(error.starts_with(&format!("{}: damaged", path.display())), "{error}");
        io.flip_bit(path, at, 7);
    }
}

#[test]
fn one_flipped_bit_anywhere_in_a_run_is_repaired_without_a_loss() {
    let (io, all) = (disk(1), [row(0, "a", "1"), row(1, "b", "2")]);
    add(&loaded(&io).unwrap(), 0..2, &all).unwrap();
    let path = Path::new("/s/compacted/T/3/00000000000000000000-00000000000000000002.new");
    let intact = io.contents(path).unwrap();
    for at in 0..intact.len() {
        assert!(io.flip_bit(path, at as u64, (at % 8) as u8));
        let kept = loaded(&io).unwrap();
        block_on(kept.scrub(0)).unwrap();
        assert_eq!(kept.damaged(), Some(0..2), "byte {at}");
        let (draft, is_complete) = block_on(kept.salvage(&(0..2))).unwrap();
        block_on(kept.replace_damaged(&(0..2), draft)).unwrap();
        assert!(is_complete && io.contents(path).unwrap() == intact, "byte {at}");
    }
    for length in 0..records_of(&intact).unwrap().len() {
        io.plant(path, &intact[..length]);
        assert!(!block_on(loaded(&io).unwrap().salvage(&(0..2))).unwrap().1, "{length} bytes are not all");
    }
}

#[test]
fn apaches_files_fill_the_gaps_below_a_limit() {
    let (io, history) = (disk(1), history());
    let dir = Path::new("/s/compaction/compactionLog/T/3");
    io.plant_dir(&dir.join("compacting"));
    for (nth, rows) in history.chunks(500).enumerate() {
        let mut bytes: Vec<u8> = rows.iter().flat_map(|(offset, key, body)| flagged(*offset, key, body, 0)).collect();
        bytes.resize(300_000, 0);
        io.plant(&dir.join(format!("{:020}", nth * 300_000)), &bytes);
    }
    let kept = loaded(&io).unwrap();
    add(&kept, 100..200, &history[100..200]).unwrap();
    assert_eq!(block_on(kept.import(Path::new(ROOT), "T", 3, 800)).unwrap(), 700);
    assert_eq!(rows(&kept).unwrap(), history[..800]);
    assert!(io.flip_bit(&dir.join(format!("{:020}", 300_000)), 4, 0));
    let error = block_on(kept.import(Path::new(ROOT), "T", 3, 900)).unwrap_err().to_string();
    assert!(error.contains("00000000000000300000: at byte 0"), "{error}");
}
