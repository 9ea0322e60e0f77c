//! Durability properties that kill -9 cannot test: log writes bypass the page cache, and no acknowledgement precedes
//! its write or, under SYNC_FLUSH, its sync. The tests inspect the real process under load: its open files and what its
//! writer recorded.
use crate::common::state::log_offset;
use crate::common::{Pair, Server, test_dir};
use std::collections::HashMap;
use std::path::Path;
use uringmq_kit::{Client, props, wait_for};

const TOPIC: &str = "Durable";
const QUEUES: i32 = 4;
const CLIENTS: u64 = 12;
const SENDS: u64 = 60;
/// The `mappedFileSizeCommitLog` that `Server` configures by default.
const SEGMENT_BYTES: u64 = 8 << 20;

/// A write, sync or acknowledgement: one line of the file at `operationLogPath`.
struct Op {
    /// `WriteStart`, `WriteEnd`, `SyncStart`, `SyncEnd`, `Acked`, or `AckedDurable` for an acknowledgement that
    /// promises a sync.
    kind: String,
    /// The absolute commit log offset of the I/O operation or of the acknowledged record.
    at: u64,
    bytes: u64,
    /// The commit log offset at which the operation's segment starts.
    segment: u64,
}

/// Parses lines of the form `KIND NAME AT BYTES`. If `NAME` is a segment's file name, which is its start offset, `AT`
/// is relative to it. Otherwise `AT` is a commit log offset.
fn operations(path: &Path) -> Vec<Op> {
    let text = std::fs::read_to_string(path).expect("operationLogPath");
    let number = |text: &str| text.parse::<u64>().unwrap_or_else(|e| panic!("{text}: {e}"));
    let operation = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let [kind, name, at, bytes] = fields[..] else { panic!("{line}") };
        let base = name.parse::<u64>().ok();
        let at = base.unwrap_or(0) + number(at);
        Op {
            kind: kind.to_owned(),
            at,
            bytes: number(bytes),
            segment: base.unwrap_or(at / SEGMENT_BYTES * SEGMENT_BYTES),
        }
    };
    text.lines().map(operation).collect()
}

/// Counts the writes that started while another was in flight. Panics if two concurrent writes overlap in the log.
fn count_concurrent_writes(ops: &[Op]) -> usize {
    let (mut in_flight, mut concurrent): (Vec<(u64, u64)>, _) = (Vec::new(), 0);
    for op in ops {
        let (from, to) = (op.at, op.at + op.bytes);
        match op.kind.as_str() {
            "WriteStart" => {
                assert!(in_flight.iter().all(|(f, t)| to <= *f || *t <= from), "{from}..{to} beside {in_flight:?}");
                concurrent += usize::from(!in_flight.is_empty());
                in_flight.push((from, to));
            }
            "WriteEnd" => {
                let ended = in_flight.iter().position(|(f, _)| *f == from).expect("a write ends that began");
                in_flight.remove(ended);
            }
            _ => {}
        }
    }
    concurrent
}

/// Maps the offset of each acknowledged record to the kind of acknowledgement. Panics if a record was acknowledged
/// before it was written or, for `AckedDurable`, before it was synced.
fn verify_acknowledgements(ops: &[Op]) -> HashMap<u64, String> {
    let mut written: Vec<(u64, u64, usize)> = Vec::new(); // start offset, end offset, index of the `WriteEnd`
    // By segment: the indexes of each `SyncStart` and its `SyncEnd`.
    let mut syncs: HashMap<u64, Vec<(usize, usize)>> = HashMap::new();
    // A synchronous write logs `SyncStart` and `SyncEnd` right after its `WriteEnd`, possibly while another sync is in
    // flight. So the pending syncs of a segment form a stack.
    let mut submitted: HashMap<u64, Vec<usize>> = HashMap::new();
    let mut acked = HashMap::new();
    for (index, op) in ops.iter().enumerate() {
        match op.kind.as_str() {
            "WriteStart" => {}
            "WriteEnd" => written.push((op.at, op.at + op.bytes, index)),
            "SyncStart" => submitted.entry(op.segment).or_default().push(index),
            "SyncEnd" => {
                let began = submitted.get_mut(&op.segment).and_then(Vec::pop).expect("a sync ends that was submitted");
                syncs.entry(op.segment).or_default().push((began, index));
            }
            "Acked" | "AckedDurable" => {
                // A record may span several writes. Find the last of them to end: a sync counts only if it began later.
                let (mut at, end, mut last_write_end) = (op.at, op.at + op.bytes, 0);
                while at < end {
                    let by = written.iter().find(|(from, to, _)| *from <= at && at < *to);
                    let (_, to, write_end) = by.unwrap_or_else(|| panic!("acknowledged before it was written: {at}"));
                    (at, last_write_end) = (*to, last_write_end.max(*write_end));
                }
                let synced =
                    || syncs.get(&op.segment).is_some_and(|all| all.iter().any(|(began, _)| *began > last_write_end));
                assert!(op.kind == "Acked" || synced(), "acknowledged before it was synced: {}", op.at);
                acked.insert(op.at, op.kind.clone());
            }
            other => panic!("{other}"),
        }
    }
    acked
}

/// Sends messages of varying size, every third with `WAIT=false`. Returns the commit log offset of each.
fn load(mut client: Client, seed: u64, body_bytes_max: u64) -> Vec<u64> {
    let waits = [props(&[("WAIT", "true")]), props(&[("WAIT", "false")])];
    let mut acknowledged = Vec::new();
    for n in 0..SENDS {
        let waits_too = !(n + seed).is_multiple_of(3);
        let body = vec![b'd'; ((n * 7919 + seed * 104_729) % body_bytes_max) as usize + 1];
        let sent = client.sent(TOPIC, (n as i32) % QUEUES, &waits[usize::from(!waits_too)], &body);
        acknowledged.push(log_offset(&sent));
    }
    acknowledged
}

/// The flags of every descriptor through which the process can write to the segment that holds the end of the log.
/// Readers may use the page cache, and may close their descriptors at any time.
fn writers_flags(server: &Server, end: u64) -> Vec<i32> {
    let name = format!("{:020}", end / SEGMENT_BYTES * SEGMENT_BYTES);
    let process = Path::new("/proc").join(server.pid().to_string());
    let flags_of = |fd: std::fs::DirEntry| {
        std::fs::read_link(fd.path()).ok().filter(|to| to.ends_with(Path::new("commitlog").join(&name)))?;
        let info = std::fs::read_to_string(process.join("fdinfo").join(fd.file_name())).ok()?;
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).expect("flags");
        Some(i32::from_str_radix(flags.trim(), 8).expect("octal"))
    };
    let open = std::fs::read_dir(process.join("fd")).expect("its descriptors").flatten();
    open.filter_map(flags_of).filter(|flags| flags & libc::O_ACCMODE != libc::O_RDONLY).collect()
}

fn acknowledgements_follow_their_writes(flush: &str, shards: u32) {
    let log = test_dir(&format!("durability-log-{flush}-{shards}")).join("operations");
    let settings = format!("flushDiskType={flush}\nshards={shards}\noperationLogPath={}", log.display());
    let mut server = Server::start(&format!("durability-{flush}-{shards}"), &settings);
    server.client().create_topic(TOPIC, QUEUES);
    // A few bodies together must be large enough to start a second, concurrent write.
    let most = if flush == "SYNC_FLUSH" { 60_000 } else { 180_000 };
    let acknowledged: Vec<u64> = std::thread::scope(|scope| {
        let loads: Vec<_> = (0..CLIENTS).map(|seed| (server.client(), seed)).collect();
        let loads: Vec<_> =
            loads.into_iter().map(|(client, seed)| scope.spawn(move || load(client, seed, most))).collect();
        loads.into_iter().flat_map(|load| load.join().expect("a load")).collect()
    });
    let end = acknowledged.iter().copied().max().expect("some");
    assert!(end > SEGMENT_BYTES, "the log rolled: {end}");
    let flags = writers_flags(&server, end);
    assert!(!flags.is_empty(), "one writes to it");
    assert!(flags.iter().all(|flags| flags & libc::O_DIRECT != 0), "{flags:?}");

    assert!(server.stop().success());
    let operations = operations(&log);
    let recorded = verify_acknowledgements(&operations);
    assert!(count_concurrent_writes(&operations) > 0, "one write at a time");
    assert!(acknowledged.len() as u64 == CLIENTS * SENDS);
    for at in acknowledged {
        let kind = recorded.get(&at).unwrap_or_else(|| panic!("no acknowledgement of {at} is recorded"));
        assert_eq!(kind == "AckedDurable", flush == "SYNC_FLUSH", "at {at}");
    }
}

#[test]
fn async_flush_answers_after_the_write() {
    acknowledgements_follow_their_writes("ASYNC_FLUSH", 2);
}

#[test]
fn sync_flush_answers_after_the_sync() {
    acknowledgements_follow_their_writes("SYNC_FLUSH", 2);
}

#[test]
fn sync_flush_answers_after_the_sync_on_one_shard() {
    acknowledgements_follow_their_writes("SYNC_FLUSH", 1);
}

#[test]
fn a_sync_flush_slave_has_several_synchronous_writes_in_flight() {
    let log = test_dir("durability-log-slave").join("operations");
    let both = format!("mappedFileSizeCommitLog={SEGMENT_BYTES}");
    let mut pair = Pair::start_master("durability-slave", &both, "");
    let mut client = pair.master.client_with_topic(TOPIC, 1);
    for _ in 0..1000 {
        client.sent(TOPIC, 0, "", &[b'd'; 3000]);
    }
    let end = client.log_range().end;
    let own = format!("flushDiskType=SYNC_FLUSH\nbatchBytesMax=16384\noperationLogPath={}", log.display());
    pair.slave.set("brokerId=1", &format!("brokerId=1\n{own}"));
    pair.slave.start();
    wait_for("the slave's copy of the log", || pair.slave.client().log_range().end >= end);
    assert!(pair.slave.stop().success());

    let segment = |store: &Path| std::fs::read(store.join(format!("commitlog/{:020}", 0))).expect("a segment");
    assert!(segment(&pair.master.store())[..end as usize] == segment(&pair.slave.store())[..end as usize]);
    let operations = operations(&log);
    assert!(count_concurrent_writes(&operations) > 0, "one write at a time");
    // Only the first write of a segment is followed by a sync of its own.
    let is_synchronous = |ops: &[Op]| ops[1].kind == "SyncStart" && ops[2].kind == "SyncEnd";
    let later_writes = operations.windows(3).filter(|ops| ops[0].kind == "WriteEnd").skip(1);
    assert_eq!(later_writes.filter(|ops| !is_synchronous(ops)).count(), 0);
}

#[test]
fn async_flush_syncs_by_bytes_too() {
    let log = test_dir("durability-log-bytes").join("operations");
    let settings =
        format!("flushIntervalCommitLog=3600000\nflushBytesCommitLog=100000\noperationLogPath={}", log.display());
    let (mut server, mut client) = Server::start("durability-bytes", &settings).with_topic(TOPIC, 1);
    for _ in 0..200 {
        client.sent(TOPIC, 0, "", &[b'd'; 10_000]);
    }
    assert!(server.stop().success());
    let operations = operations(&log);
    let sending = operations.iter().skip_while(|op| op.kind != "Acked");
    let before_a_sync = sending.take_while(|op| op.kind != "SyncStart").filter(|op| op.kind == "Acked").count();
    assert!(before_a_sync < 100, "{before_a_sync}");
}

#[test]
fn the_check_detects_a_premature_acknowledgement() {
    let op = |kind: &str, at, bytes| Op { kind: kind.to_owned(), at, bytes, segment: 0 };
    let right =
        || vec![op("WriteEnd", 0, 4096), op("SyncStart", 0, 0), op("SyncEnd", 0, 0), op("AckedDurable", 100, 200)];
    assert_eq!(verify_acknowledgements(&right()).len(), 1);
    // Move the acknowledgement before the end of the sync, and then before the end of the write.
    for (from, to) in [(3, 2), (3, 0)] {
        let mut wrong = right();
        let acked = wrong.remove(from);
        wrong.insert(to, acked);
        assert!(std::panic::catch_unwind(|| verify_acknowledgements(&wrong)).is_err(), "{to}");
    }
    let mut early = right();
    early.swap(0, 1); // the sync was submitted before the write was complete
    assert!(std::panic::catch_unwind(|| verify_acknowledgements(&early)).is_err());
}
