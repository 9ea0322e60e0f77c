//! Tests `asyncFlushAck=MEMORY`, which acknowledges a send once it is in a shared-memory ring buffer, across a clean
//! stop, a kill and a simulated reboot.
//!
//! The *ring* is a file in `/dev/shm`, of 64 KiB here (`ring_dir`). It survives a kill but not a reboot.
//! `config/ring.json` in the store names it, and the next start *replays* it: it writes the records that the commit log
//! lacks. A test cannot time a kill between the acknowledgement and the write, so it undoes the write afterwards.
use crate::common::disk::{Disk, Frozen};
use crate::common::files::{self, open, ring_dir};
use crate::common::http::{Http, PROM};
use crate::common::state::count_in_log;
use crate::common::tool::{Run, command};
use crate::common::{Pair, Process, Server, copy_dir, halves, test_dir};
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use uringmq_kit::{Client, Message, Pull, eventually, stays};
use uringmq_proto::codes::{request, response};

pub(crate) const TOPIC: &str = "Ring";
pub(crate) const BODIES: [&[u8]; 3] = [b"written", b"only in the ring", b"only in the ring, too"];
/// The byte offset of the `written` watermark in the ring file's header.
const WRITTEN_AT: u64 = 32;

/// The ring files in the directory from `ring_dir`.
pub(crate) fn rings(dir: &TempDir) -> Vec<PathBuf> {
    fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect()
}

pub(crate) fn bodies(client: &mut Client) -> Vec<Vec<u8>> {
    client.pull(&Pull::at(TOPIC, 0, 0).now()).messages.into_iter().map(|message| message.body).collect()
}

/// The commit log offset in a message id, which follows 16 hex digits of the broker's address.
pub(crate) fn offset_of(msg_id: &str) -> u64 {
    u64::from_str_radix(&msg_id[16..], 16).unwrap()
}

/// The report of what the last start repaired.
pub(crate) fn report(process: &Process) -> String {
    fs::read_to_string(process.table("repairReport.json")).unwrap()
}

/// Exit status and output of `uringmq store WHAT`.
fn store_tool(what: &str, store: &Path) -> (Option<i32>, String) {
    let output = command("store").arg(what).arg(store).run();
    (output.code, output.said())
}

/// Kills the broker, and reverts its first segment and its ring as if nothing from offset `from` on had been written to
/// disk.
fn kill_before_write(process: &mut Process, ring: &Path, from: u64) {
    process.kill();
    undo_write(&process.store().join("commitlog/00000000000000000000"), ring, from);
}

/// Removes the last records of a killed broker, from log offset `from` on, and marks them as unwritten in its ring.
pub(crate) fn undo_write(segment: &Path, ring: &Path, from: u64) {
    // The killed process's direct writes may still be in flight, and would restore the records.
    uringmq_store::commit_log::late_writes::wait(segment.parent().unwrap()).unwrap();
    open(segment).write_all_at(&[0; 8192], from % fs::metadata(segment).unwrap().len()).unwrap();
    // Never raise the watermark: the kill may have prevented the writes of earlier records too.
    let mut written = [0; 8];
    open(ring).read_exact_at(&mut written, WRITTEN_AT).unwrap();
    open(ring).write_all_at(&from.min(u64::from_le_bytes(written)).to_le_bytes(), WRITTEN_AT).unwrap();
}

/// A killed broker that acknowledged [`BODIES`] and wrote only the first.
fn killed(name: &str) -> (Server, TempDir) {
    let (dir, settings) = ring_dir();
    let mut server = Server::start(name, &settings);
    let mut client = server.client();
    let sent = BODIES.map(|body| client.sent(TOPIC, 0, "", body));
    assert!(eventually(|| count_in_log(&server, "only in the ring") > 0), "the log has the first record whole");
    kill_before_write(&mut server, &rings(&dir)[0], offset_of(&sent[1].msg_id));
    (server, dir)
}

#[test]
fn the_next_start_replays_the_ring_whatever_its_own_setting() {
    for (name, later) in [("ring-replay", "MEMORY"), ("ring-replay-write", "WRITE")] {
        let (mut server, dir) = killed(name);
        assert_eq!(fs::metadata(&rings(&dir)[0]).unwrap().mode() & 0o777, 0o600);
        server.settings = server.settings.replace("MEMORY", later);
        server.start_stopped();
        assert_eq!(bodies(&mut server.client()), BODIES);
        assert!(report(&server).contains("bytes from the ring"), "{}", report(&server));
        assert_eq!(server.client().sent(TOPIC, 0, "", b"next").queue_offset, 3);
        assert!(server.stop().success());
        assert_eq!((rings(&dir), server.table("ring.json").exists()), (vec![], false));
        assert_eq!(store_tool("check", &server.store()).0, Some(0));
    }
}

#[test]
fn the_repair_report_says_when_the_ring_was_gone() {
    let (mut server, dir) = killed("ring-gone");
    fs::remove_file(&rings(&dir)[0]).unwrap();
    server.start_stopped();
    assert_eq!(bodies(&mut server.client()), BODIES[..1]);
    assert!(report(&server).contains("is gone"), "{}", report(&server));
}

#[test]
fn a_ring_is_not_replayed_over_a_log_that_has_moved_on() {
    let (mut server, dir) = killed("ring-moved-on");
    let (ring, marker) = (rings(&dir), server.table("ring.json"));
    // Hide `ring.json`, to simulate a broker that does not know about rings and appends to the log.
    let hidden = fs::read(&marker).unwrap();
    fs::remove_file(&marker).unwrap();
    server.settings.clear();
    server.start_stopped();
    server.client().sent(TOPIC, 0, "", b"other");
    assert!(server.stop().success());
    fs::write(&marker, hidden).unwrap();
    server.start_stopped();
    assert_eq!(bodies(&mut server.client()), [BODIES[0], b"other"]);
    assert!(report(&server).contains("the commit log has changed since"), "{}", report(&server));
    assert_eq!(rings(&dir), ring);
}

#[test]
fn the_store_tool_replays_a_ring_but_not_into_a_copy_of_the_store() {
    let (mut server, dir) = killed("ring-tool");
    let copy = server.dir.join("copy");
    copy_dir(&server.store(), &copy);
    let (status, said) = store_tool("replay", &copy);
    assert!(status == Some(1) && said.contains("is gone"), "{said}");

    let (_, said) = store_tool("dump", &server.store());
    assert!(said.matches(TOPIC).count() == 1 && said.contains("uringmq store replay"), "{said}");
    let (status, said) = store_tool("replay", &server.store());
    assert!(status == Some(0) && said.contains("replayed"), "{said}");
    assert_eq!(store_tool("dump", &server.store()).1.matches(TOPIC).count(), 3);
    assert_eq!(store_tool("replay", &server.store()), (Some(0), "the store has no ring\n".to_owned()));
    assert!(rings(&dir).is_empty());
    server.start_stopped();
    assert_eq!(bodies(&mut server.client()), BODIES);
}

#[test]
fn a_ring_that_others_can_write_or_a_directory_on_disk_stops_the_start() {
    let (mut server, dir) = killed("ring-refused");
    let ring = &rings(&dir)[0];
    fs::set_permissions(ring, fs::Permissions::from_mode(0o666)).unwrap();
    assert!(server.refusal().contains("not a private file"));
    fs::set_permissions(ring, fs::Permissions::from_mode(0o600)).unwrap();
    server.settings = "asyncFlushAck=MEMORY\nasyncFlushRingDir=/proc".to_owned();
    let said = server.refusal();
    assert!(said.contains("not on tmpfs") && said.contains("asyncFlushRingDir"), "{said}");
}

#[test]
fn a_ring_of_format_1_is_replayed() {
    let (mut server, dir) = killed("ring-format");
    let ring = &rings(&dir)[0];
    // Keep the store's directory and `config/ring.json`, because the ring's file name depends on them.
    for derived in ["commitlog", "consumequeue", "index"] {
        fs::remove_dir_all(server.store().join(derived)).unwrap();
    }
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/ring-format-1.tar.gz");
    files::unpack(fixture.as_ref(), &server.dir);
    fs::write(ring, fs::read(server.dir.join("ring")).unwrap()).unwrap();
    server.start_stopped();
    assert_eq!(bodies(&mut server.client()), BODIES);
}

#[test]
fn messages_of_any_size_are_readable_at_once_across_segments_and_without_a_tail_cache() {
    let (_dir, settings) = ring_dir();
    let mut server =
        Server::start("ring-sizes", &format!("{settings}\nshards=3\ntailCacheBytes=1\nmappedFileSizeCommitLog=262144"));
    let (mut producer, mut consumer) = (server.client(), server.client());
    let sent: Vec<Vec<u8>> = (0..60u8).map(|n| vec![n; [10, 30_000, 100_000][usize::from(n) % 3]]).collect();
    for (offset, body) in (0..).zip(&sent) {
        producer.sent(TOPIC, 0, "", body);
        producer.sent(TOPIC, 1, "", b"pushes it out of the cache");
        assert!(consumer.pull(&Pull::at(TOPIC, 0, offset).now()).messages[0].body == *body, "{offset}");
    }
    assert!(server.kill_and_start().pull_all(TOPIC, 0, 0, sent.len()).into_iter().map(|message| message.body).eq(sent));
}

#[test]
fn a_stalled_disk_holds_producers_back_only_when_the_ring_is_full() {
    let Some(disk) = Disk::mount(&test_dir("ring-stalled-disk")) else { return };
    let (_dir, settings) = ring_dir();
    let server = Server::start("ring-stalled", &format!("{settings}\nshards=3\n{}", disk.store_setting()));
    let (mut client, mut other) = (server.client(), server.client());
    client.sent(TOPIC, 0, "", b"first");
    other.pull(&Pull::at(TOPIC, 0, 0)); // creates the group
    let frozen = Frozen::of(&disk);

    let sent = client.sent(TOPIC, 0, "", b"second");
    assert_eq!(bodies(&mut other), [&b"first"[..], b"second"]);
    let viewed = other.ok(request::VIEW_MESSAGE_BY_ID, &[("offset", &offset_of(&sent.msg_id).to_string())], b"");
    assert_eq!(Message::all(&viewed.body)[0].body, b"second");
    let half = halves::send_half(&mut client, TOPIC, 1, "producers", "key", &[]);
    halves::end(&mut other, "producers", &half, halves::COMMIT);
    assert_eq!(other.pull(&Pull::at(TOPIC, 1, 0)).messages.len(), 1);

    // Six messages of 10,000 bytes fit into the ring, and the seventh must wait for the disk.
    let filling = std::thread::spawn(move || (0..10).for_each(|_| _ = client.sent(TOPIC, 2, "", &[7; 10_000])));
    assert!(eventually(|| other.bounds(TOPIC, 2).1 >= 5));
    assert!(stays(|| other.bounds(TOPIC, 2).1 <= 6 && !filling.is_finished()));
    drop(frozen);
    filling.join().unwrap();
    assert_eq!(other.pull_all(TOPIC, 2, 0, 10).len(), 10);
}

#[test]
fn a_broker_whose_ring_cannot_be_written_to_disk_is_not_ready() {
    let Some(disk) = Disk::mount(&test_dir("ring-unready-disk")) else { return };
    let ((_dir, ring), root) = (ring_dir(), disk.0.display());
    let settings = format!("{PROM}{ring}\ndiskStallTimeoutMillis=1000\nstorePathRootDir={root}/store");
    let server = Server::start("ring-unready", &settings);
    let (mut client, http) = (server.client(), Http::of(&server));
    client.sent(TOPIC, 0, "", b"first");
    assert!(eventually(|| http.get("/readyz").0 == 200));
    let frozen = Frozen::of(&disk);
    client.sent(TOPIC, 0, "", b"second");
    assert!(eventually(|| http.get("/readyz").1.contains("disk has stalled")));
    drop(frozen);
    assert!(eventually(|| http.get("/readyz").0 == 200));
}

#[test]
fn a_slave_confirms_from_its_ring_and_replays_it() {
    let (dir, settings) = ring_dir();
    let synchronous = "brokerRole=SYNC_MASTER\ninSyncReplicas=2\ntotalReplicas=2\nslaveTimeout=60000";
    let mut pair = Pair::start_master("ring-pair", &settings, synchronous);
    let of_master = rings(&dir);
    pair.slave.start();
    let ring = rings(&dir).into_iter().find(|ring| !of_master.contains(ring)).unwrap();
    let mut client = pair.master.client();
    assert!(eventually(|| client.send("Warm", 0, "", b"until the slave follows").code == response::SUCCESS));
    let sent = BODIES.map(|body| client.sent(TOPIC, 0, "", body));
    pair.master.kill();
    kill_before_write(&mut pair.slave, &ring, offset_of(&sent[1].msg_id));
    pair.slave.start();
    assert!(report(&pair.slave).contains("bytes from the ring"), "{}", report(&pair.slave));
    // Check with `store dump` instead of a pull: the slave may not have copied the topic's configuration before its
    // master was killed.
    assert!(pair.slave.stop().success());
    assert_eq!(store_tool("dump", &pair.slave.store()).1.matches(TOPIC).count(), 3);
}

/// The ring's file name contains the store's device number, so renaming it simulates a remount.
#[test]
fn a_ring_is_replayed_unless_both_the_device_and_the_path_have_changed() {
    for (remounted, moved, expected) in [(true, false, "replayed"), (false, true, "replayed"), (true, true, "is gone")]
    {
        let (server, dir) = killed("ring-remount");
        let (ring, marker) = (rings(&dir).remove(0), server.table("ring.json"));
        if remounted {
            let other_device = |text: &str| text.replace("uringmq-ring-", "uringmq-ring-f");
            fs::rename(&ring, other_device(ring.to_str().unwrap())).unwrap();
            fs::write(&marker, other_device(&fs::read_to_string(&marker).unwrap())).unwrap();
        }
        let store = server.dir.join(if moved { "moved" } else { "store" });
        fs::rename(server.store(), &store).unwrap();
        let (_, said) = store_tool("replay", &store);
        assert!(said.contains(expected), "{remounted} {moved}: {said}");
        assert_eq!(store_tool("dump", &store).1.matches(TOPIC).count(), if remounted && moved { 1 } else { 3 });
    }
}
