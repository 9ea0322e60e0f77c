//! Damages files while the store is stopped, cleanly or not. The store must start, report the damage and serve all
//! records.
use crate::common::*;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use uringmq_store::StoreError;
use uringmq_store::io::Io;
use uringmq_store::io::sim::{Faults, SimIo, block_on};
use uringmq_store::state::checkpoint;
use uringmq_store::state::deleted_topics;

const FILE_BYTES: usize = 200;

/// Builds a store with 35 records in queue A/0 (four files) and 12 in B/1. The log's last record belongs to A/0.
fn prepared(clean: bool) -> (SimIo, Model) {
    let io = SimIo::new(1, Faults::none());
    let mut model = Model::new();
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        for n in 0..35 {
            for (topic, queue) in [("B", 1), ("A", 0)] {
                if topic == "A" || n < 12 {
                    let bodies = [body(topic, queue, n)];
                    store.put(topic, queue, &bodies, true).await.unwrap();
                    model.entry((topic.to_owned(), queue)).or_default().extend(bodies);
                }
            }
        }
        store.sync().await.unwrap();
        if clean {
            store.stop().await.unwrap();
        }
    });
    (io, model)
}

fn queue_file(n: usize) -> PathBuf {
    queue_dir("A", 0).join(format!("{:020}", n * FILE_BYTES))
}

fn idle_file(n: usize) -> PathBuf {
    queue_dir("B", 1).join(format!("{:020}", n * FILE_BYTES))
}

/// Opens the store and compares it with `model`, then appends, restarts and compares again. Returns the first
/// recovery's notes.
fn check(io: &SimIo, model: &Model, what: &str) -> Vec<String> {
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap_or_else(|e| panic!("{what}: {e}"));
        assert_eq!(store.read_all().await, *model, "{what}");
        let notes = store.opened.report.notes.clone();
        let mut more = model.clone();
        let first = model[&("A".to_owned(), 0)].len();
        let bodies: Vec<_> = (first..first + 12).map(|n| body("A", 0, n)).collect();
        store.put("A", 0, &bodies, true).await.unwrap();
        more.get_mut(&("A".to_owned(), 0)).unwrap().extend(bodies);
        assert_eq!(store.read_all().await, more, "{what}, then more");
        store.stop().await.unwrap();
        let store = Store::open(io.clone(), config()).await.unwrap();
        assert_eq!(store.read_all().await, more, "{what}, opened again");
        assert_eq!(store.opened.report.queue_entries_rebuilt, 0, "{what}: nothing is left to repair");
        notes
    })
}

#[test]
fn queue_files_are_rebuilt_after_any_kind_of_damage() {
    type Damage = fn(&SimIo);
    let damages: [(&str, Damage); 14] = [
        ("a zero-filled next file", |io| io.plant(&queue_file(4), &[0; FILE_BYTES])),
        ("two zero-filled next files", |io| {
            io.plant(&queue_file(4), &[0; FILE_BYTES]);
            io.plant(&queue_file(5), &[0; FILE_BYTES]);
        }),
        ("the last file empty", |io| io.plant(&queue_file(3), &[])),
        ("the last file of 7 bytes", |io| io.plant(&queue_file(3), &[0; 7])),
        ("the last file cut at an entry", |io| {
            let whole = io.contents(&queue_file(3)).unwrap();
            io.plant(&queue_file(3), &whole[..60]);
        }),
        ("the last file too long", |io| {
            let whole = io.contents(&queue_file(3)).unwrap();
            io.plant(&queue_file(3), &[&whole[..], &[0; 20]].concat());
        }),
        ("the last file zero-filled", |io| io.plant(&queue_file(3), &[0; FILE_BYTES])),
        ("the last file's end zero-filled", |io| {
            let whole = io.contents(&queue_file(3)).unwrap();
            io.plant(&queue_file(3), &[&whole[..40], &[0; 160]].concat());
        }),
        ("the last file missing", |io| block_on(io.remove(&queue_file(3))).unwrap()),
        ("a middle file missing", |io| block_on(io.remove(&queue_file(1))).unwrap()),
        ("a middle file short", |io| io.plant(&queue_file(1), &[1; 100])),
        ("the first file missing", |io| block_on(io.remove(&queue_file(0))).unwrap()),
        ("the first two files missing", |io| {
            block_on(io.remove(&queue_file(0))).unwrap();
            block_on(io.remove(&queue_file(1))).unwrap();
        }),
        ("all files missing", |io| (0..4).for_each(|n| block_on(io.remove(&queue_file(n))).unwrap())),
    ];
    for clean in [true, false] {
        for (what, damage) in damages {
            let (io, model) = prepared(clean);
            damage(&io);
            check(&io, &model, &format!("{what}, clean {clean}"));
        }
    }
}

/// Queue B/1 has no records near the log's end, so only `queueEnds.json`, saved at the clean shutdown, reveals that it
/// lost entries.
#[test]
fn an_idle_queue_that_lost_entries_is_rebuilt_after_a_clean_stop() {
    type Damage = fn(&SimIo);
    let damages: [(&str, Damage); 5] = [
        ("its last file missing", |io| block_on(io.remove(&idle_file(1))).unwrap()),
        ("its last file zero-filled", |io| io.plant(&idle_file(1), &[0; FILE_BYTES])),
        ("its first file's end zero-filled, the last missing", |io| {
            let whole = io.contents(&idle_file(0)).unwrap();
            io.plant(&idle_file(0), &[&whole[..100], &[0; 100]].concat());
            block_on(io.remove(&idle_file(1))).unwrap();
        }),
        ("all its files missing", |io| (0..2).for_each(|n| block_on(io.remove(&idle_file(n))).unwrap())),
        ("its directory missing", |io| {
            (0..2).for_each(|n| block_on(io.remove(&idle_file(n))).unwrap());
            block_on(io.remove_dir(&queue_dir("B", 1))).unwrap();
        }),
    ];
    for (what, damage) in damages {
        let (io, model) = prepared(true);
        damage(&io);
        let notes = check(&io, &model, what);
        assert!(notes.iter().any(|n| n.contains("B/1")), "{what}: {notes:?}");
    }
    let (io, model) = prepared(true);
    io.plant(&PathBuf::from("/s/config/queueEnds.json"), b"{");
    check(&io, &model, "unreadable queueEnds.json");
}

#[test]
fn queues_of_another_file_size_are_rebuilt() {
    for clean in [true, false] {
        for merged in [2, 4] {
            let (io, model) = prepared(clean);
            let all: Vec<u8> = (0..4).flat_map(|n| io.contents(&queue_file(n)).unwrap()).collect();
            (0..4).for_each(|n| block_on(io.remove(&queue_file(n))).unwrap());
            for (i, file) in all.chunks(merged * FILE_BYTES).enumerate() {
                io.plant(&queue_file(i * merged), file);
            }
            let notes = check(&io, &model, &format!("{merged} in one, clean {clean}"));
            assert!(notes.iter().any(|n| n.contains("has the wrong length")), "{notes:?}");
        }
    }
}

#[test]
fn missing_queues_index_and_checkpoint_are_rebuilt() {
    let removals: [&[&str]; 6] = [
        &["/s/consumequeue"],
        &["/s/index"],
        &["/s/checkpoint"],
        &["/s/consumequeue", "/s/index"],
        &["/s/consumequeue", "/s/index", "/s/checkpoint"],
        &["/s/consumequeue/A"],
    ];
    for clean in [true, false] {
        for removal in removals {
            let (io, model) = prepared(clean);
            for path in io.paths().into_iter().rev() {
                if removal.iter().any(|r| path.starts_with(r)) {
                    block_on(async {
                        if io.metadata(&path).await.unwrap().is_dir {
                            io.remove_dir(&path).await.unwrap();
                        } else {
                            io.remove(&path).await.unwrap();
                        }
                    });
                }
            }
            check(&io, &model, &format!("without {removal:?}, clean {clean}"));
        }
    }
}

/// A recovery that believed the garbage would scan only the last segment, and miss the entries that the kill lost.
#[test]
fn a_garbled_checkpoint_hides_no_record() {
    let (io, mut model) = prepared(true);
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        let synced = io.contents(&idle_file(1)).unwrap();
        let bodies = [body("B", 1, 12)];
        store.put("B", 1, &bodies, true).await.unwrap();
        model.get_mut(&("B".to_owned(), 1)).unwrap().extend(bodies);
        let bodies = Vec::from_iter((35..200).map(|n| body("A", 0, n)));
        for body in bodies.chunks(1) {
            store.put("A", 0, body, true).await.unwrap();
        }
        model.get_mut(&("A".to_owned(), 0)).unwrap().extend(bodies);
        drop(store);
        io.plant(&idle_file(1), &synced);
    });
    io.plant(Path::new("/s/checkpoint"), &[0x7F; 4096]);
    check(&io, &model, "garbled checkpoint");
}

/// The checkpoint covers the whole log, so recovery has to notice the missing queues without scanning their older
/// records.
#[test]
fn missing_queue_directories_are_rebuilt_after_a_kill() {
    for (lost, expected_note) in
        [("consumequeue", "no queue is left"), ("consumequeue/A", "A/0: missing, though it was synced")]
    {
        let (io, model) = prepared(true);
        block_on(checkpoint::mark_running(&io, Path::new("/s"))).unwrap();
        let lost = Path::new("/s").join(lost);
        io.paths().iter().filter(|path| path.starts_with(&lost)).for_each(|path| io.lose(path));
        let notes = check(&io, &model, expected_note);
        assert!(notes.iter().any(|note| note.contains(expected_note)), "{notes:?}");
    }
}

/// Simulates a power failure that leaves a queue's first file empty and its second full of entries for records that
/// never reached the disk.
#[test]
fn a_queue_whose_records_never_reached_the_disk_begins_at_0() {
    let (io, mut model) = prepared(false);
    let new = Path::new("/s/consumequeue/New/0");
    io.plant(&new.join(format!("{:020}", 0)), &[]);
    io.plant(&new.join(format!("{FILE_BYTES:020}")), &[7; FILE_BYTES]);
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        let bodies = [body("New", 0, 0)];
        store.put("New", 0, &bodies, true).await.unwrap();
        model.insert(("New".to_owned(), 0), bodies.to_vec());
        assert_eq!(store.read_all().await, model);
    });
}

#[test]
fn unknown_files_are_ignored_and_reported() {
    let (io, model) = prepared(true);
    for path in ["commitlog/abc", "consumequeue/A/0/.DS_Store", "consumequeue/A/x/y", "consumequeue/z", "index/q"] {
        io.plant(&PathBuf::from("/s").join(path), b"?");
    }
    let notes = check(&io, &model, "strangers");
    for name in ["abc", ".DS_Store", "A/x", "index/q"] {
        assert!(notes.iter().any(|n| n.contains(name)), "{name}: {notes:?}");
    }
}

#[test]
fn damage_below_the_checkpoint_is_skipped_and_reported() {
    for clean in [true, false] {
        let (io, model) = prepared(clean);
        // Losing the first queue file forces a scan of the whole log. The checkpoint still shows how far the log was
        // synced.
        block_on(io.remove(&queue_file(0))).unwrap();
        let starts: Vec<u64> = (0..4).map(|n| n * 8192).collect();
        let log = |n: u64| PathBuf::from("/s/commitlog").join(format!("{:020}", starts[n as usize]));
        let record =
            io.contents(&log(1)).unwrap().windows(4).position(|w| w == [0xDA, 0xA3, 0x20, 0xA7]).unwrap() as u64;
        assert!(io.flip_bit(&log(1), record + 90, 3));
        let store = block_on(Store::open(io.clone(), config())).unwrap();
        let report = &store.opened.report;
        assert_eq!(report.damaged.len(), 1, "{report:?}");
        assert_eq!(report.cut_at, None);
        let end = 8192 + record - 4;
        assert_eq!(report.damaged[0].0, end, "its exact position");
        let found = block_on(store.read_all_but_corrupt());
        for (id, bodies) in &model {
            let there = &found[id];
            assert_eq!(there.len(), bodies.len(), "{id:?} keeps its numbering");
            let lost = there.iter().zip(bodies).filter(|(a, b)| a != b).count();
            assert_eq!(lost, (id.0 == "A") as usize, "{id:?}");
        }
    }
}

/// Recovery lowers the checkpoint before it scans past the damage. If it then crashes at any operation, the next
/// recovery must still not mistake the damage for the log's end.
#[test]
fn damage_is_still_skipped_after_a_crash_during_recovery() {
    for clean in [true, false] {
        let (io, model) = prepared(clean);
        block_on(io.remove(&queue_file(0))).unwrap();
        let second = PathBuf::from("/s/commitlog").join(format!("{:020}", 8192));
        let bytes = io.contents(&second).unwrap();
        let record = bytes.windows(4).position(|w| w == [0xDA, 0xA3, 0x20, 0xA7]).unwrap() as u64;
        assert!(io.flip_bit(&second, record + 90, 3));
        let copies: Rc<RefCell<Vec<SimIo>>> = Rc::default();
        let seen = copies.clone();
        io.watch(Rc::new(move |copy| seen.borrow_mut().push(copy)));
        drop(block_on(Store::open(io.clone(), config())).unwrap());
        io.unwatch();
        let copies = copies.take();
        assert!(copies.len() > 5);
        for (n, copy) in copies.into_iter().enumerate() {
            for left in [copy.after_kill(), copy.after_crash_of(n as u64)] {
                let what = format!("clean {clean}, crash at {n}");
                let store = block_on(Store::open(left, config())).unwrap_or_else(|e| panic!("{what}: {e}"));
                assert_eq!(store.opened.report.cut_at, None, "{what}: {:?}", store.opened.report);
                let found = block_on(store.read_all_but_corrupt());
                for (id, bodies) in &model {
                    let there = &found[id];
                    assert_eq!(there.len(), bodies.len(), "{what}: {id:?} keeps its numbering");
                    let lost = there.iter().zip(bodies).filter(|(a, b)| a != b).count();
                    assert_eq!(lost, (id.0 == "A") as usize, "{what}: {id:?}");
                }
            }
        }
    }
}

#[test]
fn a_torn_tail_is_truncated_and_appends_continue() {
    for garbage in 0..4 {
        let (io, model) = prepared(false);
        let log = PathBuf::from("/s/commitlog/00000000000000008192");
        let end = block_on(Store::open(io.after_kill(), config())).unwrap().opened.end.0;
        let name = PathBuf::from("/s/commitlog").join(format!("{:020}", end - end % 8192));
        let mut whole = io.contents(&name).unwrap();
        let at = (end % 8192) as usize;
        let old = io.contents(&log).unwrap();
        match garbage {
            0 => whole[at..at + 100].fill(0xFF),
            1 => whole[at..at + 300].copy_from_slice(&old[..300]), // A record copied from another offset.
            2 => whole[at..at + 8].copy_from_slice(&[0, 0, 1, 0, 0xDA, 0xA3, 0x20, 0xA7]),
            _ => whole[at..at + 8].copy_from_slice(&[0x7F, 0xFF, 0xFF, 0xFF, 0xDA, 0xA3, 0x20, 0xA7]),
        }
        io.plant(&name, &whole);
        let opened = block_on(Store::open(io.after_kill(), config())).unwrap().opened;
        assert_eq!((opened.end.0, opened.report.cut_at), (end, Some(end)), "garbage {garbage}");
        check(&io, &model, &format!("garbage {garbage}"));
    }
}

#[test]
fn a_log_of_another_segment_size_is_refused_and_the_key_named() {
    let (io, _) = prepared(true);
    let path = PathBuf::from("/s/commitlog/00000000000000008192");
    let whole = io.contents(&path).unwrap();
    io.plant(&path, &whole[..4096]);
    let Err(StoreError::Refused { path: named, what }) = block_on(Store::open(io.clone(), config())).map(|_| ()) else {
        panic!("not refused");
    };
    assert_eq!(named, path);
    assert!(what.contains("mappedFileSizeCommitLog") && what.contains("4096"), "{what}");
    let (io, model) = prepared(true);
    let last = io.paths().into_iter().rfind(|p| p.parent() == Some(&PathBuf::from("/s/commitlog"))).unwrap();
    let next = last.file_name().unwrap().to_str().unwrap().parse::<u64>().unwrap() + 8192;
    io.plant(&PathBuf::from(format!("/s/commitlog/{next:020}")), &[]);
    check(&io, &model, "an empty last segment");
}

#[test]
fn a_missing_middle_segment_is_reported_and_both_sides_are_served() {
    for clean in [true, false] {
        let (io, mut model) = prepared(clean);
        block_on(async {
            let mut store = Store::open(io.clone(), config()).await.unwrap();
            let bodies: Vec<_> = (35..75).map(|n| body("A", 0, n)).collect();
            for one in &bodies {
                store.put("A", 0, std::slice::from_ref(one), true).await.unwrap();
            }
            model.get_mut(&("A".to_owned(), 0)).unwrap().extend(bodies);
            store.sync().await.unwrap();
            if clean {
                store.stop().await.unwrap();
            }
        });
        block_on(io.remove(&PathBuf::from("/s/commitlog/00000000000000008192"))).unwrap();
        let store = block_on(Store::open(io.clone(), config())).unwrap();
        assert_eq!(store.opened.min.0, 0);
        assert!(store.opened.report.notes.iter().any(|n| n.contains("from 8192 to 16384 are missing")));
        let (q, bodies) = (&store.queues[&("A".to_owned(), 0)], &model[&("A".to_owned(), 0)]);
        assert_eq!(q.max().0 as usize, bodies.len());
        let found = &block_on(store.read_all_but_corrupt())[&("A".to_owned(), 0)];
        let lost: Vec<usize> = (0..bodies.len()).filter(|n| found[*n] != bodies[*n]).collect();
        assert!(lost.iter().all(|n| found[*n].is_empty()) && lost.windows(2).all(|pair| pair[0] + 1 == pair[1]));
        let stored_bytes = lost.len() * (uringmq_proto::record::RECORD_BYTES_MIN + bodies[lost[0]].len());
        assert!(lost[0] > 0 && lost[lost.len() - 1] + 1 < bodies.len() && stored_bytes <= 8192, "{lost:?}");
    }
}

#[test]
fn expired_messages_are_neither_reported_as_lost_nor_served() {
    for clean in [true, false] {
        for trimmed in [true, false] {
            let (io, model) = prepared(false);
            let log_min = block_on(async {
                let mut store = Store::open(io.clone(), config()).await.unwrap();
                for n in 35..75 {
                    store.put("A", 0, &[body("A", 0, n)], true).await.unwrap();
                }
                store.sync().await.unwrap();
                let log_min = store.log.keeper().remove_oldest(store.log.written()).await.unwrap();
                if trimmed {
                    for q in store.queues.values() {
                        q.trim(log_min).await.unwrap();
                    }
                    store.index.trim(log_min).await.unwrap();
                }
                if clean {
                    store.stop().await.unwrap();
                }
                log_min
            });
            let store = block_on(Store::open(io.clone(), config())).unwrap();
            let what = format!("clean {clean}, trimmed {trimmed}");
            assert_eq!(store.opened.min, log_min, "{what}");
            assert!(store.opened.report.scanned_from > log_min.0, "{what}: bounded");
            assert!(store.opened.report.notes.is_empty(), "{what}: {:?}", store.opened.report.notes);
            let (a, b) = (&store.queues[&("A".to_owned(), 0)], &store.queues[&("B".to_owned(), 1)]);
            assert!(a.min().0 > 10 && a.max().0 == 75, "{what}");
            assert_eq!((b.min().0, b.max().0), (12, 12), "{what}: empty, and its offset kept");
            let found = block_on(store.read_all());
            let all: Vec<_> = (a.min().0 as usize..75).map(|n| body("A", 0, n)).collect();
            assert_eq!(found[&("A".to_owned(), 0)], all, "{what}");
            assert!(model.len() == 2 && found[&("B".to_owned(), 1)].is_empty(), "{what}");
        }
    }
}

#[test]
fn queues_without_a_log_are_refused() {
    let (io, _) = prepared(true);
    for path in io.paths().into_iter().filter(|p| p.parent() == Some(&PathBuf::from("/s/commitlog"))) {
        block_on(io.remove(&path)).unwrap();
    }
    let error = block_on(Store::open(io.clone(), config())).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("storePathCommitLog"), "{error}");
}

#[test]
fn a_recreated_topic_keeps_its_new_queue_offsets() {
    let (io, _) = prepared(true);
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        let q = store.queues.remove(&("A".to_owned(), 0)).unwrap();
        q.destroy().await.unwrap();
        store.forget("A", 0);
        for n in 0..13 {
            store.put("A", 0, &[body("A", 0, n)], true).await.unwrap();
        }
        drop(store); // Simulate a kill, with the checkpoint still before the deletion.
        let store = Store::open(io.clone(), config()).await.unwrap();
        let found = store.read_all().await;
        assert_eq!(found[&("A".to_owned(), 0)], (0..13).map(|n| body("A", 0, n)).collect::<Vec<_>>());
        checkpoint::write(&io, &config().root, &checkpoint::Checkpoint::default()).await.unwrap();
        let store = Store::open(io.clone(), config()).await.unwrap();
        assert_eq!(store.read_all().await, found, "the whole log walked");
    });
}

/// Returns the position of the nth record in the segment file `log`.
fn record_in(io: &SimIo, log: &Path, n: usize) -> u64 {
    let bytes = io.contents(log).unwrap();
    let heads = bytes.windows(4).enumerate().filter(|(_, w)| *w == [0xDA, 0xA3, 0x20, 0xA7]);
    heads.map(|(at, _)| at as u64 - 4).nth(n).unwrap()
}

#[test]
fn an_unreadable_block_below_the_checkpoint_loses_only_its_records() {
    for clean in [true, false] {
        let (io, model) = prepared(clean);
        block_on(io.remove(&queue_file(0))).unwrap(); // Forces a scan of the whole log.
        let log = Path::new("/s/commitlog/00000000000000008192");
        let at = record_in(&io, log, 3);
        assert!(io.make_unreadable(log, at, at + 1));
        let store = block_on(Store::open(io.clone(), config())).unwrap();
        let report = &store.opened.report;
        assert_eq!((report.damaged.len(), report.cut_at), (1, None), "{report:?}");
        let (from, to) = report.damaged[0];
        assert!((from..to).contains(&(8192 + at)), "{report:?}");
        let kept = io.contents(Path::new("/s/config/repairReport.json")).expect("kept");
        let kept: serde_json::Value = serde_json::from_slice(&kept).expect("JSON");
        assert_eq!(kept["damaged"], serde_json::json!([[from, to]]));
        assert_eq!((&kept["clean_stop"], &kept["cut_at"]), (&clean.into(), &serde_json::Value::Null));
        let found = block_on(store.read_all_but_corrupt());
        let lost: usize = model.iter().map(|(id, b)| b.iter().zip(&found[id]).filter(|(a, b)| a != b).count()).sum();
        assert!(model.iter().all(|(id, bodies)| found[id].len() == bodies.len()), "all keep their numbers");
        assert!((1..=16).contains(&lost), "{lost} records lost of one block");
    }
}

#[test]
fn an_unreadable_block_above_the_checkpoint_truncates_the_log() {
    let (io, model) = prepared(false);
    // Append records that the checkpoint does not cover.
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        for n in 35..60 {
            store.put("A", 0, &[body("A", 0, n)], true).await.unwrap();
        }
    });
    let whole = block_on(Store::open(io.after_kill(), config())).unwrap();
    let end = whole.opened.end.0;
    let log = PathBuf::from("/s/commitlog").join(format!("{:020}", end - end % 8192));
    assert!(io.make_unreadable(&log, 0, 1));
    let store = block_on(Store::open(io.clone(), config())).unwrap();
    let cut = store.opened.report.cut_at.expect("cut");
    assert!(cut <= end - end % 8192 && store.opened.end.0 == cut, "{:?}", store.opened.report);
    let found = block_on(store.read_all());
    let kept = &found[&("A".to_owned(), 0)];
    assert!(kept.len() >= 35 && kept.len() < 60, "{}", kept.len());
    assert!(kept.iter().enumerate().all(|(n, b)| *b == body("A", 0, n)));
    assert_eq!(found[&("B".to_owned(), 1)], model[&("B".to_owned(), 1)]);
    drop(store);
    let mut all = model;
    *all.get_mut(&("A".to_owned(), 0)).unwrap() = kept.clone();
    check(&io, &all, "the block is good again, written with zeros");
}

#[test]
fn unreadable_derived_files_are_rebuilt() {
    type Damage = fn(&SimIo);
    let damages: [(&str, Damage); 6] = [
        ("the last queue file", |io| assert!(io.make_unreadable(&queue_file(3), 0, 1))),
        ("the first queue file", |io| assert!(io.make_unreadable(&queue_file(0), 0, 1))),
        ("an idle queue's file", |io| assert!(io.make_unreadable(&idle_file(1), 0, 1))),
        ("the checkpoint", |io| assert!(io.make_unreadable(Path::new("/s/checkpoint"), 0, 1))),
        ("queueEnds.json", |io| {
            io.make_unreadable(Path::new("/s/config/queueEnds.json"), 0, 1);
        }),
        ("the index", |io| {
            for path in io.paths().into_iter().filter(|p| p.parent() == Some(Path::new("/s/index"))) {
                io.make_unreadable(&path, 0, 600);
            }
        }),
    ];
    for clean in [true, false] {
        for (what, damage) in damages {
            let (io, model) = prepared(clean);
            damage(&io);
            check(&io, &model, &format!("{what} cannot be read, clean {clean}"));
        }
    }
}

/// An idle queue whose records have all expired must keep its next offset, which only its damaged files still record.
#[test]
fn a_damaged_queue_without_records_keeps_its_next_offset() {
    type Damage = fn(&SimIo);
    let damages: [(&str, Damage); 3] = [
        ("short", |io| io.plant(&idle_file(1), &io.contents(&idle_file(1)).unwrap()[..60])),
        ("long", |io| io.plant(&idle_file(1), &[&io.contents(&idle_file(1)).unwrap()[..], &[0; 20]].concat())),
        ("of another size", |io| {
            let all: Vec<u8> = (0..2).flat_map(|n| io.contents(&idle_file(n)).unwrap()).collect();
            (0..2).for_each(|n| block_on(io.remove(&idle_file(n))).unwrap());
            io.plant(&idle_file(0), &all);
        }),
    ];
    for clean in [true, false] {
        for (what, damage) in damages {
            let (io, _) = prepared(clean);
            block_on(async {
                let mut store = Store::open(io.clone(), config()).await.unwrap();
                for n in 35..95 {
                    store.put("A", 0, &[body("A", 0, n)], true).await.unwrap();
                }
                store.sync().await.unwrap();
                let keeper = store.log.keeper();
                while keeper.min().0 < 24_576 {
                    keeper.remove_oldest(store.log.written()).await.unwrap();
                }
                if clean {
                    store.stop().await.unwrap();
                }
            });
            damage(&io);
            for again in 0..2 {
                let store = block_on(Store::open(io.clone(), config())).unwrap();
                let b = &store.queues[&("B".to_owned(), 1)];
                assert_eq!((b.min().0, b.max().0), (12, 12), "{what}, clean {clean}, start {again}");
            }
        }
    }
}

/// A deleted topic's queue must not be rebuilt, although its records are still in the log and the checkpoint may point
/// to one. A queue that is missing without a recorded deletion was lost, and must be rebuilt.
#[test]
fn a_deleted_queue_is_not_rebuilt_and_a_recreated_one_begins_at_0() {
    for (clean, deleted) in [(true, true), (false, true), (true, false), (false, false)] {
        for remade in [0, 1, 5] {
            let io = SimIo::new(1, Faults::none());
            let what = format!("clean {clean}, deleted {deleted}, then {remade}");
            block_on(async {
                let mut store = Store::open(io.clone(), config()).await.unwrap();
                for (topic, queue, count) in [("A", 0, 3), ("B", 1, 14)] {
                    for n in 0..count {
                        store.put(topic, queue, &[body(topic, queue, n)], true).await.unwrap();
                    }
                }
                store.sync().await.unwrap();
                store.queues.remove(&("B".to_owned(), 1)).expect("it was put to").destroy().await.unwrap();
                store.sync().await.unwrap();
                if deleted {
                    let (end, min) = (store.log.written(), store.opened.min);
                    deleted_topics::note(&io, Path::new("/s"), [("B", end)], min).await.unwrap();
                    store.forget("B", 1);
                    for n in 0..remade {
                        store.put("B", 1, &[body("B", 1, n)], true).await.unwrap();
                    }
                }
                if clean {
                    store.stop().await.unwrap();
                }
                for io in [io.after_kill(), io.after_crash()] {
                    let store = Store::open(io, config()).await.unwrap();
                    let found: Vec<_> =
                        store.opened.queues.iter().map(|q| (q.topic.as_str(), q.queue, q.bounds.max.0)).collect();
                    let mut expected = vec![("A", 0, 3)];
                    if !deleted {
                        expected.push(("B", 1, 14));
                    } else if remade > 0 {
                        expected.push(("B", 1, remade as u64));
                    }
                    assert_eq!(found, expected, "{what}: {:?}", store.opened.report);
                }
            });
        }
    }
}

/// A deletion offset past the log's end would make recovery attribute a recreated topic's records to the deleted topic.
#[test]
fn deletion_offsets_are_clamped_to_the_end_of_the_log() {
    let io = SimIo::new(1, Faults::none());
    block_on(async {
        let mut store = Store::open(io.clone(), config()).await.unwrap();
        store.put("A", 0, &[body("A", 0, 0)], true).await.unwrap();
        let (end, min) = (store.log.written(), store.opened.min);
        deleted_topics::note(&io, Path::new("/s"), [("B", end + 5000)], min).await.unwrap();
        let mut store = Store::open(io.after_kill(), config()).await.unwrap();
        store.put("B", 1, &[body("B", 1, 0)], true).await.unwrap();
        let store = Store::open(store.io.after_crash(), config()).await.unwrap();
        assert_eq!(store.read_all().await.len(), 2, "{:?}", store.opened.report);
    });
}
