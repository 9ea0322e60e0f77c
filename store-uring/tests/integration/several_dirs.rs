//! A commit log in several directories: where segments go, and what a start does when a directory is missing, new or
//! dropped.
use crate::common::*;
use std::ops::Range;
use std::path::{Path, PathBuf};
use uringmq_config::log_dirs::LogDirs;
use uringmq_proto::types::{PhyOffset, QueueOffset};
use uringmq_store::StoreConfig;
use uringmq_store::commit_log::known_dirs::{ACCEPT_LOSS, RECORD};
use uringmq_store::commit_log::retention::SpaceLimits;
use uringmq_store::io::sim::{Faults, SimIo, block_on};
use uringmq_store::io::{ALIGN, Io};
use uringmq_store::recovery::cut::{self, CutOrder};

const SEGMENT: u64 = 8192;

/// Returns a configuration with these comma-separated lists of log directories.
fn in_dirs(writable: &str, read_only: &str) -> StoreConfig {
    StoreConfig { log_dirs: LogDirs::parse(Path::new(writable), Path::new(read_only)), ..config() }
}

fn segment(dir: &str, number: u64) -> PathBuf {
    Path::new(dir).join(format!("{:020}", number * SEGMENT))
}

/// The numbers of the segments in a directory.
fn segments(io: &SimIo, dir: &str) -> Vec<u64> {
    (0..20).filter(|number| io.contents(&segment(dir, *number)).is_some()).collect()
}

/// Appends until the log ends in the segment with this number.
async fn fill(store: &mut Store, model: &mut Model, last: u64) {
    let bodies = model.entry(("A".to_owned(), 0)).or_default();
    while store.log.written().0 < last * SEGMENT + 1000 {
        bodies.push(body("A", 0, bodies.len()));
        store.put("A", 0, &bodies[bodies.len() - 1..], true).await.unwrap();
    }
}

/// Builds a store by starting and cleanly stopping it once per entry of `runs`. An entry gives the writable
/// directories, the read-only ones, and the segment number to fill up to.
async fn written(runs: &[(&str, &str, u64)]) -> (SimIo, Model) {
    let (io, mut model) = (SimIo::new(1, Faults::none()), Model::new());
    for (writable, read_only, last) in runs {
        let mut store = Store::open(io.clone(), in_dirs(writable, read_only)).await.unwrap();
        fill(&mut store, &mut model, *last).await;
        store.stop().await.unwrap();
    }
    (io, model)
}

async fn refusal(io: &SimIo, config: StoreConfig) -> String {
    Store::open(io.clone(), config).await.err().expect("the start is refused").to_string()
}

async fn assert_whole(io: &SimIo, config: StoreConfig, model: &Model) {
    assert_eq!(Store::open(io.clone(), config).await.unwrap().read_all().await, *model);
}

/// Moves the segments and the marker of a directory.
async fn move_all(io: &SimIo, from: &str, to: &str) {
    io.create_dir(Path::new(to)).await.unwrap();
    for name in io.list(Path::new(from)).await.unwrap() {
        io.rename(&Path::new(from).join(&name), &Path::new(to).join(&name)).await.unwrap();
    }
}

/// Deletes `commitLogDirs.json`, as if only the Apache broker had used the store.
async fn forget_dirs(io: &SimIo) {
    io.remove(&Path::new(ROOT).join(RECORD)).await.unwrap();
}

#[test]
fn writable_directories_take_turns_and_segments_expire_in_all() {
    block_on(async {
        let (io, model) = written(&[("/a,/b", "", 3), ("/a,/b,/c", "/a", 6)]).await;
        assert_eq!(["/a", "/b", "/c"].map(|dir| segments(&io, dir)), [vec![0, 2], vec![1, 3, 4, 6], vec![5]]);
        let store = Store::open(io.clone(), in_dirs("/c,/b", "/a")).await.unwrap();
        assert_eq!(store.read_all().await, model);
        assert_eq!(store.log.keeper().closed_segments().await.unwrap().len(), 6);
        for _ in 0..4 {
            store.log.keeper().remove_oldest(PhyOffset(u64::MAX)).await.unwrap();
        }
        assert_eq!(["/a", "/b", "/c"].map(|dir| segments(&io, dir)), [vec![], vec![4, 6], vec![5]]);
        assert!(io.paths().iter().all(|path| !path.parent().unwrap().to_string_lossy().ends_with("-next")));
    });
}

#[test]
fn equally_full_directories_take_turns_when_all_are_short_of_space() {
    block_on(async {
        let io = SimIo::new(1, Faults::none());
        let mut store = Store::open(io.clone(), in_dirs("/a,/b", "")).await.unwrap();
        store.log.keeper().set_space_limits(SpaceLimits { free_bytes_min: u64::MAX, ..SpaceLimits::ANY });
        fill(&mut store, &mut Model::new(), 3).await;
        assert_eq!(["/a", "/b"].map(|dir| segments(&io, dir)), [[0, 2], [1, 3]]);
    });
}

#[test]
fn a_directory_can_be_added_while_the_stores_disk_is_full() {
    block_on(async {
        let (io, model) = written(&[("/a", "", 1)]).await;
        let (space, record) = (io.space(Path::new(ROOT)).await.unwrap(), Path::new(ROOT).join(RECORD));
        io.set_faults(Faults { capacity_bytes: Some(space.total_bytes - space.free_bytes), ..Faults::none() });
        assert_whole(&io, in_dirs("/a,/b", ""), &model).await;
        assert_eq!(io.contents(&record), None);
        io.set_faults(Faults::none());
        assert_whole(&io, in_dirs("/a,/b", ""), &model).await;
        assert!(io.contents(&record).is_some());
    });
}

#[test]
fn an_unmounted_directory_is_refused_by_name_whichever_segments_it_has() {
    block_on(async {
        let (io, model) = written(&[("/a", "", 1), ("/b", "/a", 3), ("/c", "/a,/b", 5)]).await;
        for dir in ["/a", "/b", "/c"] {
            move_all(&io, dir, "/away").await;
            let refused = refusal(&io, in_dirs("/a,/b,/c", "")).await;
            assert!(refused.starts_with(&format!("{dir}: ")) && refused.contains("may not be mounted"), "{refused}");
            io.remove_dir(Path::new(dir)).await.unwrap();
            let refused = refusal(&io, in_dirs("/a,/b,/c", "")).await;
            assert!(refused.starts_with(&format!("{dir}: this commit log directory is missing")), "{refused}");
            move_all(&io, "/away", dir).await;
            assert_whole(&io, in_dirs("/a,/b,/c", ""), &model).await;
        }
    });
}

#[test]
fn missing_segments_are_detected_without_the_list_of_directories() {
    block_on(async {
        let (io, model) = written(&[("/a", "", 1), ("/b", "/a", 3), ("/c", "/a,/b", 5)]).await;
        forget_dirs(&io).await;
        for (dir, lacks) in [("/b", "from 16384 to 32768 are missing"), ("/c", "the checkpoint names a record")] {
            move_all(&io, dir, "/away").await;
            let refused = refusal(&io, in_dirs("/a,/b,/c", "")).await;
            assert!(refused.contains(lacks) && refused.contains(&format!("{dir} has no segments")), "{refused}");
            move_all(&io, "/away", dir).await;
        }
        io.remove(&Path::new(ROOT).join("checkpoint")).await.unwrap();
        let refused = refusal(&io, in_dirs("/a,/b", "")).await;
        assert!(refused.contains("the last segment is full, but the segments from 32768 on are missing"), "{refused}");
        let refused = refusal(&io, in_dirs("/b,/c", "/d")).await;
        assert!(refused.starts_with("/d: this directory of readOnlyCommitLogStorePaths is missing"), "{refused}");
        assert_whole(&io.after_kill(), in_dirs("/a,/b,/c", ""), &model).await;

        move_all(&io, "/a", "/away").await;
        let notes = Store::open(io, in_dirs("/a,/b,/c", "")).await.unwrap().opened.report.notes;
        assert!(notes[0].starts_with("/a: has no segments") && notes[0].ends_with("starts at 16384"), "{notes:?}");
    });
}

/// The log's messages, with an empty body for each that overlaps one of the `lost` ranges.
async fn without(io: &SimIo, config: StoreConfig, lost: &[Range<u64>]) -> Model {
    let store = Store::open(io.after_kill(), config).await.unwrap();
    let mut model = store.read_all().await;
    for (id, bodies) in &mut model {
        for (offset, body) in bodies.iter_mut().enumerate() {
            let mut entries = Vec::new();
            store.queues[id].read(QueueOffset(offset as u64), 1, &mut entries).await.unwrap();
            let (start, end) = (entries[0].phy.0, entries[0].phy.0 + u64::from(entries[0].bytes));
            if lost.iter().any(|range| start < range.end && range.start < end) {
                body.clear();
            }
        }
    }
    model
}

#[test]
fn an_unreadable_first_block_loses_only_its_records() {
    block_on(async {
        // With one directory, startup reads a segment's first block only if a gap follows it, so that case needs a gap.
        for (dirs, gap) in [("/a,/b", 0..0), ("/a", SEGMENT..2 * SEGMENT)] {
            let (io, _) = written(&[(dirs, "", 3)]).await;
            let expected = without(&io, in_dirs(dirs, ""), &[0..ALIGN as u64, gap.clone()]).await;
            assert!(io.make_unreadable(&segment("/a", 0), 0, ALIGN as u64));
            if !gap.is_empty() {
                io.lose(&segment("/a", 1));
            }
            let store = Store::open(io, in_dirs(dirs, "")).await.unwrap();
            assert_eq!(store.read_all_but_corrupt().await, expected, "{dirs}");
        }
    });
}

#[test]
fn an_unreadable_first_block_does_not_hide_a_gap() {
    block_on(async {
        let (io, _) = written(&[("/a,/b", "", 3)]).await;
        assert!(io.make_unreadable(&segment("/a", 0), 0, ALIGN as u64));
        io.lose(&segment("/b", 1));
        let refused = refusal(&io, in_dirs("/a,/b", "")).await;
        assert!(refused.contains("segments from 8192 to 16384 are missing"), "{refused}");
    });
}

#[test]
fn a_directory_can_be_dropped_only_when_it_has_no_segment_of_its_own() {
    block_on(async {
        let (io, model) = written(&[("/a", "", 1), ("/b", "/a", 3)]).await;
        let refused = refusal(&io, in_dirs("/b", "")).await;
        assert!(refused.starts_with("/a: this directory is no longer configured, but holds 2 of"), "{refused}");
        for number in 0..2 {
            io.rename(&segment("/a", number), &segment("/b", number)).await.unwrap();
        }
        assert_whole(&io, in_dirs("/b", ""), &model).await;
        assert_eq!(io.contents(&Path::new(ROOT).join(RECORD)), None);
        assert_eq!(io.list(Path::new("/b")).await.unwrap().len(), 4, "the marker is gone too");
    });
}

#[test]
fn a_directory_may_move_to_another_path() {
    block_on(async {
        let (io, model) = written(&[("/a,/b", "", 3)]).await;
        move_all(&io, "/b", "/c").await;
        assert_whole(&io, in_dirs("/a,/c", ""), &model).await;
        move_all(&io, "/c", "/away").await;
        assert!(refusal(&io, in_dirs("/a,/c", "")).await.starts_with("/c: "));
    });
}

#[test]
fn an_accepted_loss_counts_for_one_start_and_the_disk_may_return() {
    block_on(async {
        let (io, model) = written(&[("/a,/b", "", 4)]).await;
        move_all(&io, "/b", "/away").await;
        let accept = Path::new(ROOT).join(ACCEPT_LOSS);
        assert!(refusal(&io, in_dirs("/a,/b", "")).await.contains(&format!("create the file {}", accept.display())));
        io.plant(&accept, b"");
        let store = Store::open(io.clone(), in_dirs("/a,/b", "")).await.unwrap();
        let (left, all) = (store.read_all_but_corrupt().await, model.values().next().unwrap());
        let left = left.values().next().unwrap();
        assert_eq!((left.first(), left.last(), left.len()), (all.first(), all.last(), all.len()));
        assert!(left.iter().any(Vec::is_empty) && store.opened.report.notes[0].starts_with("/b: "));
        assert_eq!(io.contents(&accept), None);
        store.stop().await.unwrap();
        assert_whole(&io, in_dirs("/a,/b,/away", ""), &model).await;
        assert_eq!(segments(&io, "/a"), [0, 2, 4], "the blank segments gave way");
    });
}

#[test]
fn appends_resume_after_an_accepted_loss_of_the_newest_segments() {
    block_on(async {
        let (io, mut model) = written(&[("/a", "", 1), ("/b", "/a", 3)]).await;
        move_all(&io, "/b", "/away").await;
        io.plant(&Path::new(ROOT).join(ACCEPT_LOSS), b"");
        let left = Store::open(io.clone(), in_dirs("/a,/b", "")).await.unwrap().read_all().await;
        let (all, count) = (model.values_mut().next().unwrap(), left.values().next().unwrap().len());
        assert!(count > 0 && count < all.len());
        all.truncate(count);
        let io = io.after_crash();
        let mut store = Store::open(io.clone(), in_dirs("/a,/b", "")).await.unwrap();
        fill(&mut store, &mut model, 3).await;
        store.stop().await.unwrap();
        assert_whole(&io, in_dirs("/a,/b", ""), &model).await;
        assert!(refusal(&io, in_dirs("/a,/b,/away", "")).await.contains("both have records"));
    });
}

#[test]
fn of_two_copies_an_unused_one_is_removed_and_a_used_one_is_refused() {
    block_on(async {
        let (io, model) = written(&[("/a,/b", "", 3)]).await;
        io.plant(&segment("/a", 1), &[0; SEGMENT as usize]);
        io.plant(&segment("/b", 2), &[]);
        assert_whole(&io, in_dirs("/a,/b", ""), &model).await;
        assert_eq!(["/a", "/b"].map(|dir| segments(&io, dir)), [[0, 2], [1, 3]]);
        let mut copy = io.contents(&segment("/b", 1)).unwrap();
        copy[..4096].fill(0);
        io.plant(&segment("/a", 1), &copy);
        let refused = refusal(&io, in_dirs("/a,/b", "")).await;
        assert!(["/a", "/b"].iter().all(|dir| refused.contains(segment(dir, 1).to_str().unwrap())), "{refused}");
        assert_eq!(["/a", "/b"].map(|dir| segments(&io, dir)), [vec![0, 1, 2], vec![1, 3]]);
    });
}

#[test]
fn power_may_fail_at_any_moment_of_a_truncation_across_directories() {
    block_on(async {
        let (io, mut kept) = written(&[("/a,/b,/c", "", 1)]).await;
        let mut store = Store::open(io.clone(), in_dirs("/a,/b,/c", "")).await.unwrap();
        let last = store.log.written().0;
        let bodies = kept.values_mut().next().unwrap();
        bodies.push(body("A", 0, bodies.len()));
        store.put("A", 0, &bodies[bodies.len() - 1..], true).await.unwrap();
        let at = store.log.written().0;
        fill(&mut store, &mut kept.clone(), 5).await;
        let end = store.log.written().0;
        store.stop().await.unwrap();
        let order = CutOrder { last, at, end, records: 0, first_crc: None, why: "diverged".to_owned(), kept: None };
        cut::order(&io, Path::new(ROOT), &order).await.unwrap();
        let crashes = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
        let seen = crashes.clone();
        io.watch(std::rc::Rc::new(move |copy| seen.borrow_mut().push(copy)));
        Store::open(io.clone(), in_dirs("/a,/b,/c", "")).await.unwrap();
        io.unwatch();
        assert_eq!(["/a", "/b", "/c"].map(|dir| segments(&io, dir)), [vec![0], vec![1], vec![]]);
        assert!(crashes.borrow().len() > 20);
        for crashed in crashes.take() {
            for left in [crashed.after_kill(), crashed.after_crash_of(0), crashed.after_crash_of(1)] {
                assert_whole(&left, in_dirs("/a,/b,/c", ""), &kept).await;
            }
        }
    });
}
