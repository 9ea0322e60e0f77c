//! Tests the commit log on a real executor and filesystem: direct I/O, operation order, and segment removal during a
//! read.

use crate::log_files::{SEGMENT_BYTES, config, key, record, scan};
use futures_util::future::poll_immediate;
use std::cell::Cell;
use std::future::Future;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use uringmq_proto::types::PhyOffset;
use uringmq_runtime::Executor;
use uringmq_runtime::{blocking, spawn_local, yield_if_needed};
use uringmq_store::StoreError;
use uringmq_store::commit_log::Appender;
use uringmq_store::commit_log::log_reader::LogReader;
use uringmq_store::io::glommio::{GlommioIo, OpKind, OpLog};
use uringmq_store::io::{Access, File, Io, Open, write_all};

/// The longest wait for a concurrent removal to take effect.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A directory on the disk that holds the build (temporary directories are often in memory), removed at the end.
struct Dir(PathBuf, #[expect(dead_code)] tempfile::TempDir);

impl Dir {
    fn new(name: &str) -> Dir {
        let dir = tempfile::TempDir::with_prefix_in(name, env!("CARGO_TARGET_TMPDIR")).unwrap();
        Dir(dir.path().to_owned(), dir)
    }
}

/// Runs `test` to completion on a new executor.
fn run<F: Future<Output = ()> + 'static>(test: impl FnOnce() -> F + Send + 'static) {
    Executor::for_tool("test").unwrap().rings(128, 4 << 20).run(test).unwrap();
}

fn place(log: &mut Appender<GlommioIo>, seed: u64, bytes: usize) -> (u64, Vec<u8>) {
    let mut bytes = record(0, seed, bytes);
    let len = bytes.len() as u32;
    (log.place(key(0), true, &mut bytes, &[len]).unwrap().phy.0, bytes)
}

/// Flags of this process's open descriptors of a file, from `/proc`.
fn open_flags(path: &Path) -> Vec<i32> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc/self/fd").unwrap().flatten() {
        if std::fs::read_link(entry.path()).is_ok_and(|to| to == path) {
            let number = entry.file_name();
            let info = std::fs::read_to_string(Path::new("/proc/self/fdinfo").join(number)).unwrap();
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap().trim();
            found.push(i32::from_str_radix(flags, 8).unwrap());
        }
    }
    found
}

#[test]
fn appends_reopens_and_reads_back() {
    let dir = Dir::new("reopen");
    let root = dir.0.clone();
    run(move || async move {
        let config = config(&root);
        let io = GlommioIo::new();
        let mut log = Appender::open(io.clone(), &config, PhyOffset(0), PhyOffset(0)).await.unwrap();
        let mut kept = Vec::new();
        for round in 0..3 {
            for seed in 0..40 {
                kept.push(place(&mut log, seed, 92 + 331 * seed as usize % 9_000));
                if seed % 4 == 3 {
                    let written = log.write(seed % 8 == 7).await.unwrap();
                    assert_eq!(written.to, log.written());
                    while log.keeper().step().await.unwrap() {}
                }
            }
            let end = log.written();
            drop(log);
            let found = scan(io.clone(), &config, 0).await;
            assert!(found.records == kept, "round {round}");
            assert_eq!(found.end, end.0);
            log = Appender::open(GlommioIo::starting(), &config, PhyOffset(0), end).await.unwrap();
        }
        assert!(log.written().0 > 2 * SEGMENT_BYTES);
        for entry in std::fs::read_dir(config.log_dirs.first()).unwrap() {
            assert_eq!(entry.unwrap().metadata().unwrap().len(), SEGMENT_BYTES);
        }
    });
}

#[test]
fn the_active_segment_is_open_for_direct_io_only() {
    let dir = Dir::new("direct");
    let root = dir.0.clone();
    run(move || async move {
        let config = config(&root);
        let mut log = Appender::open(GlommioIo::new(), &config, PhyOffset(0), PhyOffset(0)).await.unwrap();
        let (at, bytes) = place(&mut log, 1, 500);
        log.write(true).await.unwrap();
        let reader = LogReader::new(GlommioIo::new(), &config);
        let mut out = Vec::new();
        reader.read_record(PhyOffset(at), 500, log.written(), &mut out).await.unwrap();
        assert_eq!(out, bytes);
        let flags = open_flags(&config.log_dirs.first().join(format!("{:020}", 0)));
        assert_eq!(flags.len(), 2, "the appender's and the reader's");
        assert!(flags.iter().all(|flags| flags & libc::O_DIRECT != 0), "{flags:?}");
    });
}

#[test]
fn recorded_operations_show_write_then_sync() {
    let dir = Dir::new("recorded");
    let root = dir.0.clone();
    run(move || async move {
        let config = config(&root);
        let ops = OpLog::default();
        let mut log =
            Appender::open(GlommioIo::recording(ops.clone()), &config, PhyOffset(0), PhyOffset(0)).await.unwrap();
        for seed in 0..30 {
            let (at, bytes) = place(&mut log, seed, 3_000);
            let end = at + bytes.len() as u64;
            let before = ops.ops().len();
            let durable = seed % 2 == 0;
            log.write(durable).await.unwrap();
            let done = ops.ops().split_off(before);
            let segment_end = |op: &uringmq_store::io::glommio::Op| {
                let name = op.file.file_name().unwrap().to_str().unwrap();
                name.parse::<u64>().unwrap() + op.at + op.bytes
            };
            let covered = done.iter().position(|op| op.kind == OpKind::WriteEnd && segment_end(op) >= end).unwrap();
            let synced = done[covered..].iter().any(|op| op.kind == OpKind::SyncStart);
            assert_eq!(synced, durable);
            if durable {
                assert_eq!(done.last().unwrap().kind, OpKind::SyncEnd);
            }
            assert!(ops.ops().iter().enumerate().all(|(index, op)| op.seq == index as u64));
        }
    });
}

#[test]
fn a_synced_pipelined_write_uses_an_o_dsync_descriptor() {
    let dir = Dir::new("synced");
    let root = dir.0.clone();
    run(move || async move {
        let config = config(&root);
        let ops = OpLog::default();
        let mut log =
            Appender::open(GlommioIo::recording(ops.clone()), &config, PhyOffset(0), PhyOffset(0)).await.unwrap();
        let mut placed = vec![place(&mut log, 0, 300)];
        log.write(true).await.unwrap(); // The first write to a segment cannot be pipelined.
        for seed in 1..4 {
            placed.push(place(&mut log, seed, 3_000));
            let before = ops.ops().len();
            let outcome = log.start(None, true).run().await;
            assert!(log.complete_write(outcome).unwrap().durable);
            let kinds: Vec<OpKind> = ops.ops().split_off(before).iter().map(|op| op.kind).collect();
            assert_eq!(kinds, [OpKind::WriteStart, OpKind::WriteEnd, OpKind::SyncStart, OpKind::SyncEnd]);
        }
        let flags = open_flags(&config.log_dirs.first().join(format!("{:020}", 0)));
        let syncing = flags.iter().filter(|flags| *flags & libc::O_DSYNC != 0 && *flags & libc::O_DIRECT != 0).count();
        assert_eq!((flags.len(), syncing), (2, 1), "one descriptor for all synced writes");
        let reader = LogReader::new(GlommioIo::new(), &config);
        for (at, bytes) in placed {
            let mut out = Vec::new();
            reader.read_record(PhyOffset(at), bytes.len() as u32, log.written(), &mut out).await.unwrap();
            assert_eq!(out, bytes);
        }
    });
}

#[test]
fn a_read_during_segment_removal_fails_or_returns_the_right_bytes() {
    let dir = Dir::new("removal");
    let root = dir.0.clone();
    run(move || async move {
        let config = config(&root);
        let mut log = Appender::open(GlommioIo::new(), &config, PhyOffset(0), PhyOffset(0)).await.unwrap();
        let mut placed = Vec::new();
        for seed in 0..400 {
            placed.push(place(&mut log, seed, 4_000));
            if seed % 3 == 2 {
                log.write(false).await.unwrap();
            }
        }
        log.write(false).await.unwrap();
        let limit = log.written();
        let keeper = log.keeper();
        let removing = spawn_local(async move {
            while !keeper.closed_segments().await.unwrap().is_empty() {
                keeper.remove_oldest(keeper.written()).await.unwrap();
            }
        });
        let (gone, begun) = (Cell::new(0), Instant::now());
        // A removal starts with a sync, which can outlast all other reads. So read the first record until it is gone.
        let first = std::iter::repeat(&placed[0]).take_while(|_| gone.get() == 0 && begun.elapsed() < REMOVAL_TIMEOUT);
        for (at, bytes) in first.chain(&placed) {
            // A new reader has to reopen the segment, racing with its deletion.
            let reader = LogReader::new(GlommioIo::new(), &config);
            let mut out = Vec::new();
            match reader.read_record(PhyOffset(*at), 4_000, limit, &mut out).await {
                Ok(()) => assert_eq!(out, *bytes),
                Err(StoreError::OutOfRange(_) | StoreError::Corrupt { .. }) => gone.set(gone.get() + 1),
                Err(e) => panic!("{e}"),
            }
        }
        removing.await;
        assert!(gone.get() > 0, "no read raced with the removal");
        assert_eq!(std::fs::read_dir(root.join("commitlog-next")).unwrap().count(), 0);
    });
}

#[test]
fn a_name_removed_while_it_is_opened_is_an_error() {
    let dir = Dir::new("vanishing");
    let root = dir.0.clone();
    run(move || async move {
        let io = GlommioIo::new();
        let path = root.join("file");
        let how = Open { access: Access::Read, direct: true };
        let (mut opened, mut missing) = (0, 0);
        let remover = spawn_local({
            let path = path.clone();
            let io = io.clone();
            async move {
                for _ in 0..200 {
                    std::fs::write(&path, [1; 8192]).unwrap();
                    yield_if_needed().await;
                    io.remove(&path).await.unwrap();
                }
            }
        });
        let begun = Instant::now();
        // The name is missing only briefly until the remover ends, so the first 400 opens may all find it.
        while opened + missing < 400 || (missing == 0 && begun.elapsed() < REMOVAL_TIMEOUT) {
            match io.open(&path, how).await {
                Ok(file) => {
                    assert!(file.read_at(0, 4096).await.unwrap().as_ref().iter().all(|byte| *byte == 1));
                    opened += 1;
                }
                Err(e) => {
                    assert_eq!(e.kind(), ErrorKind::NotFound, "{e}");
                    missing += 1;
                }
            }
        }
        remover.await;
        assert!(opened + missing >= 400 && missing > 0);
    });
}

#[test]
fn direct_and_buffered_files_follow_the_io_contract() {
    let dir = Dir::new("seam");
    let root = dir.0.clone();
    run(move || async move {
        let io = GlommioIo::new();
        for direct in [false, true] {
            let path = root.join(format!("deep/er/file-{direct}"));
            io.create_dir(path.parent().unwrap()).await.unwrap();
            io.create_dir(path.parent().unwrap()).await.unwrap();
            let file = io.open(&path, Open { access: Access::CreateNew, direct }).await.unwrap();
            let again = io.open(&path, Open { access: Access::CreateNew, direct }).await.unwrap_err();
            assert_eq!(again.kind(), ErrorKind::AlreadyExists);
            // Memory that was used before comes back zeroed.
            let mut used = file.buffer_unzeroed(8192);
            used.as_mut().fill(9);
            drop(used);
            assert!(file.buffer(8192).as_ref().iter().all(|byte| *byte == 0));
            file.allocate(65536).await.unwrap();
            assert_eq!(file.len().await.unwrap(), 65536);
            let mut buf = file.buffer(8192);
            buf.as_mut().fill(7);
            let (wrote, back) = write_all(&file, 4096, file.cut(buf, 4096)).await;
            wrote.unwrap();
            assert_eq!(back.as_ref(), [7; 4096]);
            let mut found = file.read_at(0, 12288).await.unwrap();
            assert!(found.as_ref()[..4096].iter().all(|byte| *byte == 0));
            assert!(found.as_ref()[4096..8192].iter().all(|byte| *byte == 7));
            assert!(found.as_ref()[8192..].iter().all(|byte| *byte == 0));
            // A read buffer can be modified and written back.
            found.as_mut().fill(5);
            file.write_at(0, found).await.0.unwrap();
            file.zero_range(4096, 8192).await.unwrap();
            file.datasync().await.unwrap();
            file.sync().await.unwrap();
            assert_eq!(file.read_at(4096, 4096).await.unwrap().as_ref(), [0; 4096]);
            assert_eq!(file.read_at(8192, 4096).await.unwrap().as_ref(), [5; 4096]);
            // An open file stays usable after a rename.
            let moved = path.with_extension("moved");
            io.rename(&path, &moved).await.unwrap();
            file.set_len(12288).await.unwrap();
            assert_eq!(file.len().await.unwrap(), 12288);
            assert_eq!(file.read_at(8192, 8192).await.unwrap().as_ref().len(), 4096, "short at the end");
            assert_eq!(io.metadata(&moved).await.unwrap().bytes, 12288);
            assert!((io.now_ms() - io.metadata(&moved).await.unwrap().modified_ms).abs() < 60_000);
            io.sync_dir(moved.parent().unwrap()).await.unwrap();
        }
        let names = io.list(&root.join("deep/er")).await.unwrap();
        assert_eq!(names, [Path::new("file-false.moved"), Path::new("file-true.moved")]);
        assert!(io.metadata(&root.join("deep")).await.unwrap().is_dir);
        assert_eq!(io.list(&root.join("none")).await.unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(io.remove_dir(&root.join("deep/er")).await.unwrap_err().kind(), ErrorKind::DirectoryNotEmpty);
        let space = io.space(&root).await.unwrap();
        assert!(space.total_bytes > space.free_bytes && space.free_bytes > 0);
    });
}

#[test]
fn a_filesystem_without_direct_io_answers_with_an_error_or_falls_back() {
    // tmpfs has no direct I/O, so the file stays buffered. The broker's startup check warns about this.
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let root = dir.path().to_owned();
    run(move || async move {
        let config = config(&root);
        let mut log = Appender::open(GlommioIo::new(), &config, PhyOffset(0), PhyOffset(0)).await.unwrap();
        let placed = place(&mut log, 1, 5_000);
        log.write(true).await.unwrap();
        assert_eq!(scan(GlommioIo::new(), &config, 0).await.records, [placed]);
    });
    drop(dir);
}

#[test]
fn a_cancelled_change_does_not_reach_the_file_that_reuses_its_descriptor() {
    let dir = Dir::new("cancelled");
    let root = dir.0.clone();
    run(move || async move {
        let io = GlommioIo::new();
        let how = Open { access: Access::Create, direct: false };
        let other = root.join("other");
        std::fs::write(&other, [1; 4096]).unwrap();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let _stalled = spawn_local(blocking::in_order(move || released.recv()));

        let closed = io.open(&root.join("closed"), how).await.unwrap();
        let _ = poll_immediate(closed.punch_hole(0, 4096)).await;
        let _ = poll_immediate(closed.set_len(0)).await;
        drop(closed);
        let mut handles = Vec::new();
        for _ in 0..32 {
            handles.push(io.open(&other, how).await.unwrap());
        }
        drop(release);
        blocking::in_order(|| ()).await;
        assert_eq!(std::fs::read(&other).unwrap(), [1; 4096]);
    });
}
