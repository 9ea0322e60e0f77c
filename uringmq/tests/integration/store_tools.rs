//! Tests `uringmq store` on stores written by the broker: intact stores, stores with one kind of damage each, and a
//! store that is in use.
//!
//! The tool exits with 0 on success, with 1 if it finds faults, and with 2 if it cannot run. A *remark* is a finding
//! that is not a fault. `docs/internals/formats.md` describes the files that the tests damage.

use crate::common::files::{files_in, flip, open};
use crate::common::tool::{Ran, Run, command};
use crate::common::{Server, copy_dir, test_dir};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use uringmq_kit::{Pull, props};
use uringmq_proto::codes::response;

const TOPIC: &str = "Tools";
const QUEUES: i32 = 3;
const MESSAGES: usize = 300;
const SEGMENT: u64 = 1 << 20;
/// The `maxHashSlotNum` that `Server` configures.
const SLOTS: u64 = 10_000;
/// The offset of the body within a record whose born and store hosts are IPv4.
const BODY_AT: u64 = 88;

/// Runs `uringmq store COMMAND ROOT FLAGS...`, where `words` are the command and its flags.
fn tool(words: &[&str], root: &Path) -> Ran {
    command("store").arg(words[0]).arg(root).args(&words[1..]).run()
}

fn lines(output: &Ran) -> Vec<Value> {
    output.stdout.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"))).collect()
}

/// Runs `store check`. Returns its exit code, its faults as `(file, byte offset, description)`, and the whole report.
fn check(root: &Path) -> (i32, Vec<(String, u64, String)>, Value) {
    let output = tool(&["check", "--json"], root);
    let report = lines(&output).pop().unwrap_or_else(|| panic!("{output:?}"));
    let fault = |f: &Value| {
        (f["file"].as_str().unwrap().to_owned(), f["at"].as_u64().unwrap(), f["what"].as_str().unwrap().to_owned())
    };
    let faults = report["faults"].as_array().unwrap().iter().map(fault).collect();
    (output.code.unwrap(), faults, report)
}

/// Writes the test data: messages with keys and tags in three queues and several segments, a delayed message, a deleted
/// topic and a recreated one.
fn fill(server: &Server) {
    let mut client = server.client();
    client.must_succeed = true;
    client.create_topic(TOPIC, QUEUES);
    for n in 0..MESSAGES {
        let keys = format!("key-{n} shared");
        let properties = props(&[("KEYS", &keys), ("TAGS", "A"), ("UNIQ_KEY", &format!("{n:032}"))]);
        client.send(TOPIC, n as i32 % QUEUES, &properties, &vec![b'a' + (n % 26) as u8; 5000 + 40 * n]);
    }
    client.send(TOPIC, 0, &props(&[("DELAY", "18")]), b"later");
    for topic in ["Gone", "Anew"] {
        client.create_topic(topic, 1);
        client.send_many(topic, 0, "", 5);
        client.delete_topic(topic);
    }
    client.create_topic("Anew", 1);
    client.send_many("Anew", 0, "", 2);
}

/// The number of state log records, which the broker may append at any time.
fn state_records(root: &Path) -> u64 {
    lines(&tool(&["dump", "--topic", uringmq_proto::names::STATE_LOG_TOPIC], root)).len() as u64
}

/// The number of records that no client has sent: those of the state log and of the audit trail.
fn own_records(root: &Path) -> u64 {
    state_records(root) + lines(&tool(&["dump", "--topic", uringmq_proto::names::AUDIT_TOPIC], root)).len() as u64
}

fn settings() -> String {
    format!("mappedFileSizeCommitLog={SEGMENT}\nshards=2\n")
}

/// A filled and cleanly stopped store, created once for all tests.
fn original() -> &'static Path {
    static STORE: OnceLock<PathBuf> = OnceLock::new();
    STORE.get_or_init(|| {
        let kept = test_dir("store-tools-original").join("store");
        let mut server = Server::start("store-tools", &settings());
        fill(&server);
        assert!(server.stop().success());
        copy_dir(&server.store(), &kept);
        kept
    })
}

/// A private copy of the `original` store for one test.
fn store(name: &str) -> PathBuf {
    let root = test_dir(&format!("store-tools-{name}")).join("store");
    copy_dir(original(), &root);
    root
}

fn files_below(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_below(&path));
        } else {
            found.push((path.clone(), fs::read(&path).unwrap()));
        }
    }
    found.sort();
    found
}

/// Changes the 20 bytes at `at`, which is the size of a queue entry and of an index item.
fn edit(path: &Path, at: u64, change: impl FnOnce(&mut [u8; 20])) {
    let file = open(path);
    let mut bytes = [0; 20];
    let read = file.read_at(&mut bytes, at).unwrap();
    change(&mut bytes);
    file.write_all_at(&bytes[..read], at).unwrap();
}

/// The commit log offset, queue id and queue offset of the topic's `n`th message.
fn record(root: &Path, n: usize) -> (u64, i64, u64) {
    let output = tool(&["dump", "--key", &format!("key-{n}")], root);
    let line = lines(&output).pop().unwrap_or_else(|| panic!("{output:?}"));
    (line["offset"].as_u64().unwrap(), line["queue"].as_i64().unwrap(), line["queueOffset"].as_u64().unwrap())
}

/// The file that has this commit log offset, and the position in it.
fn segment(offset: u64) -> (String, u64) {
    (format!("commitlog/{:020}", offset - offset % SEGMENT), offset % SEGMENT)
}

fn index_file(root: &Path) -> String {
    files_in(&root.join("index"))[0].strip_prefix(root).unwrap().display().to_string()
}

#[test]
fn an_intact_store_passes_the_check_and_is_not_modified() {
    let root = store("sound");
    let before = files_below(&root);
    let (status, faults, report) = check(&root);
    assert_eq!((status, faults.as_slice()), (0, &[][..]));
    assert_eq!(report["clean"], true);
    // Besides the topic's messages, `fill` stores a delayed one, five in each deleted topic, and two in the recreated
    // one.
    assert_eq!(report["records"], MESSAGES as u64 + 1 + 5 + 5 + 2 + own_records(&root));
    assert_eq!(
        report["index_items"].as_u64().unwrap(),
        lines(&tool(&["dump"], &root)).len() as u64 - state_records(&root) + 3 * MESSAGES as u64
    );
    let remarks = report["remarks"].to_string();
    assert!(remarks.contains("5 records of deleted topic Gone"), "{remarks}");
    assert!(remarks.contains("consumequeue/Anew/0: queue offsets restart"), "{remarks}");
    let plain = tool(&["check"], &root).said();
    assert!(plain.ends_with("sound\n"), "{plain}");
    for words in [&["dump", "--body", "utf8"][..], &["stat"], &["stat", "--json", "--queues"]] {
        assert_eq!(tool(words, &root).code, Some(0));
    }
    assert_eq!(files_below(&root), before);
}

/// One kind of damage to a file.
enum Damage {
    /// Flips one bit of the byte at this offset.
    Flip(u64),
    /// Overwrites 20 bytes at this offset.
    Write(u64, [u8; 20]),
    /// Truncates the file to this length.
    Cut(u64),
    Remove,
    RemoveDir,
    /// Creates a file that does not belong there.
    Make,
}

impl Damage {
    fn to(&self, path: &Path) {
        match self {
            Damage::Flip(at) => flip(path, *at, 0x10),
            Damage::Write(at, new) => edit(path, *at, |bytes| *bytes = *new),
            Damage::Cut(len) => open(path).set_len(*len).unwrap(),
            Damage::Remove => fs::remove_file(path).unwrap(),
            Damage::RemoveDir => fs::remove_dir_all(path).unwrap(),
            Damage::Make => fs::write(path, "x").unwrap(),
        }
    }
}

#[test]
fn each_kind_of_damage_is_reported_with_its_file_and_offset() {
    use Damage::{Cut, Flip, Make, Remove, RemoveDir, Write};
    let root = store("damage");
    let (offset, queue, queue_offset) = record(&root, 200);
    let queue_dir = format!("consumequeue/{TOPIC}/{queue}");
    let queue_file = &*format!("{queue_dir}/{:020}", 0);
    let (log_file, log_at) = segment(offset);
    let (log_file, next_file) = (&*log_file, &*segment(offset + SEGMENT).0);
    let index = &*index_file(&root);
    // An index file has a header of 40 bytes, 4 bytes for each hash slot, and items of 20 bytes, of which item 0 is
    // unused.
    let item_1 = 40 + 4 * SLOTS + 20;
    let last_file = &*segment(check(&root).2["end_offset"].as_u64().unwrap()).0;
    assert!(offset > SEGMENT && log_at > 0 && next_file <= last_file, "too few segments");
    let stat = lines(&tool(&["stat", "--json"], &root));
    let entries = stat[0]["topics"][TOPIC]["queues"][queue.to_string()]["max_offset"].as_u64().unwrap();
    let (entry_at, end_at) = (20 * queue_offset, 20 * entries);
    // A queue entry for a record of 9 bytes at commit log offset 1.
    let stray = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0];
    // Each row has the damage and the damaged path, followed by the expected fault's file, byte offset and text.
    let damages = [
        // A record has its size at byte 0, and its own commit log offset at bytes 28 to 35.
        (Flip(log_at + BODY_AT + 9), log_file, log_file, log_at, "body CRC: no record up to offset"),
        (Flip(log_at + 1), log_file, log_file, log_at, "no record up to offset"),
        (Flip(log_at + 35), log_file, log_file, log_at, "record offset mismatch"),
        // A queue entry has the record's offset in 8 bytes, its size in 4, and the tag's hash in 8.
        (Flip(entry_at + 7), queue_file, queue_file, entry_at, "entry of queue offset"),
        (Flip(entry_at + 11), queue_file, queue_file, entry_at, "entry of queue offset"),
        (Flip(entry_at + 19), queue_file, queue_file, entry_at, "entry of queue offset"),
        (Write(entry_at, [0; 20]), queue_file, queue_file, entry_at, "no entry for queue offset"),
        (Write(end_at, stray), queue_file, queue_file, end_at, "leads to offset 1, where no matching record starts"),
        (Cut(40), queue_file, queue_file, 40, "no entries for queue offsets 2 to"),
        (RemoveDir, &queue_dir, &queue_dir, 0, "no entries for queue offsets 0 to"),
        // An index item has the key's hash in 4 bytes, the record's offset in 8, a time in 4, and the previous item of
        // its slot in 4.
        (Flip(item_1), index, index, item_1, "item 1: its hash"),
        (Flip(item_1 + 10), index, index, item_1 + 4, "item 1: leads to offset"),
        (Flip(item_1 + 14), index, index, item_1 + 12, "item 1:"),
        (Flip(item_1 + 16), index, index, item_1 + 16, "item 1: says that item"),
        (Flip(40), index, index, 40, "slot 0: leads to item"),
        // The index header has the first and last record's offsets at bytes 16 and 24, and the number of items at 36.
        (Flip(16), index, index, 16, "header: begins at offset"),
        (Flip(31), index, index, 24, "header: ends at offset"),
        (Flip(36), index, index, 0, "header: invalid for a file of this length"),
        // The checkpoint has the log's time at byte 0, and the log offset up to which the queues are synced at 40.
        (Flip(47), "checkpoint", "checkpoint", 40, "no record starts there"),
        (Flip(1), "checkpoint", "checkpoint", 0, "physicMsgTimestamp is"),
        (Remove, log_file, next_file, 0, "the file before it is missing"),
        (Make, "commitlog/notes.txt", "commitlog/notes.txt", 0, "not a name of 20 digits"),
        (Cut(SEGMENT - 4096), last_file, last_file, 0, "has 1044480 bytes, the others 1048576"),
    ];
    for (n, (damage, to, file, at, what)) in damages.iter().enumerate() {
        damage.to(&root.join(to));
        let (status, faults, _) = check(&root);
        let reported = faults.iter().any(|f| f.0 == *file && f.1 == *at && f.2.contains(what));
        assert!(status == 1 && reported, "damage {n}, expected at {file} byte {at}: {what}; found: {faults:#?}");
        copy_dir(original(), &root);
    }
}

#[test]
fn data_after_the_end_of_the_log_is_a_remark_and_not_a_fault() {
    let root = store("tail");
    let end = check(&root).2["end_offset"].as_u64().unwrap();
    let (file, at) = segment(end);
    edit(&root.join(&file), at + 4, |bytes| bytes.fill(7));
    let (status, faults, report) = check(&root);
    assert_eq!((status, faults.len()), (0, 0));
    let remarks = report["remarks"].to_string();
    assert!(
        remarks
            .contains(&format!("{file} byte {at}: offset {end}: the log ends here but is followed by non-zero bytes")),
        "{remarks}"
    );
}

#[test]
fn dump_filters_and_prints_records() {
    let root = store("dump");
    let all = lines(&tool(&["dump"], &root));
    assert!(all.windows(2).all(|two| two[0]["offset"].as_u64() < two[1]["offset"].as_u64()));
    let count = |words: &[&str]| lines(&tool(&[&["dump"], words].concat(), &root)).len();
    assert_eq!(count(&["--topic", TOPIC]), MESSAGES);
    assert_eq!(count(&["--topic", TOPIC, "--queue", "1"]), MESSAGES / QUEUES as usize);
    assert_eq!(
        count(&["--topic", TOPIC, "--queue", "1", "--from-queue-offset", "90"]),
        MESSAGES / QUEUES as usize - 90
    );
    assert_eq!(count(&["--key", "shared"]), MESSAGES);
    assert_eq!(count(&["--key", "shared", "--limit", "7"]), 7);
    assert_eq!(count(&["--topic", "Anew"]), 7);
    let (offset, ..) = record(&root, 250);
    let there = lines(&tool(&["dump", "--offset", &offset.to_string(), "--limit", "1", "--body", "utf8"], &root));
    assert_eq!(
        (&there[0]["properties"]["KEYS"], there[0]["bodyBytes"].as_u64()),
        (&"key-250 shared".into(), Some(15_000))
    );
    assert_eq!(there[0]["body"], "q".repeat(15_000));
    let times: Vec<i64> = all.iter().map(|line| line["storeTimestamp"].as_i64().unwrap()).collect();
    let (from, to) = (times[50], times[times.len() - 3]);
    let between = times.iter().filter(|time| (from..to).contains(time)).count();
    assert_eq!(count(&["--from", &from.to_string(), "--to", &to.to_string()]), between);
    let outside = tool(&["dump", "--offset", "99999999999"], &root);
    assert!(outside.code == Some(2) && outside.said().contains("is outside the log"), "{outside:?}");
}

#[test]
fn a_topic_is_exported_whole_and_no_file_is_overwritten() {
    let root = store("export");
    let file = root.parent().unwrap().join("tools.jsonl");
    let words = ["export", "--topic", TOPIC, "--output", file.to_str().unwrap()];
    tool(&words, &root).succeeds();
    let written = fs::read_to_string(&file).unwrap();
    assert_eq!(written.lines().count(), MESSAGES);
    let first: Value = serde_json::from_str(written.lines().next().unwrap()).unwrap();
    assert_eq!(first["bodyBase64"].as_str().unwrap().len(), 5000usize.div_ceil(3) * 4);
    let again = tool(&words, &root);
    assert!(again.code == Some(2) && again.said().contains("exists already"), "{again:?}");
}

/// Entries of a DLedger log, Apache's Raft-based commit log, as a replica stores them in files of `file_bytes` bytes.
/// An entry has a head of 48 bytes: magic code, size, index, term, position, channel, two checksums and body size.
struct Entries {
    files: Vec<Vec<u8>>,
    file_bytes: usize,
    index: i64,
}

impl Entries {
    fn position(&self) -> usize {
        (self.files.len() - 1) * self.file_bytes + self.files.last().expect("a file").len()
    }

    /// Appends an entry with this magic code. A message entry (magic 1) gets its record's physical offset set to the
    /// new position.
    fn put(&mut self, magic: i32, body: &[u8]) {
        let bytes = 48 + body.len();
        let last = self.files.last_mut().expect("a file");
        // An entry does not span files. The magic code -1 and a size, 8 bytes in all, mark the unused rest of one.
        if last.len() + bytes + 8 > self.file_bytes {
            let rest = self.file_bytes - last.len();
            last.extend_from_slice(&(-1_i32).to_be_bytes());
            last.extend_from_slice(&(rest as i32).to_be_bytes());
            last.resize(self.file_bytes, 0);
            self.files.push(Vec::new());
        }
        let at = self.position() as i64;
        let mut entry = [magic.to_be_bytes(), (bytes as i32).to_be_bytes()].concat();
        for long in [self.index, 3, at] {
            entry.extend_from_slice(&long.to_be_bytes());
        }
        for int in [0, 0, 0, body.len() as i32] {
            entry.extend_from_slice(&int.to_be_bytes());
        }
        entry.extend_from_slice(body);
        if magic == 1 {
            // The record follows the 48 bytes of the head, and has its own offset at byte 28.
            entry[48 + 28..48 + 36].copy_from_slice(&(at + 48).to_be_bytes()); // the record's physical offset
        }
        self.files.last_mut().expect("a file").extend_from_slice(&entry);
        self.index += 1;
    }

    fn write(&self, dir: &Path) {
        fs::create_dir_all(dir).unwrap();
        for (n, bytes) in self.files.iter().enumerate() {
            let mut bytes = bytes.clone();
            bytes.resize(self.file_bytes, 0);
            fs::write(dir.join(format!("{:020}", n * self.file_bytes)), bytes).unwrap();
        }
    }
}

/// Records in a DLedger log are exported exactly as from a plain commit log, apart from their offsets and message ids.
#[test]
fn a_dledger_log_is_exported() {
    let root = store("dledger-plain");
    let out = root.parent().unwrap().join("plain.jsonl");
    let exported = |root: &Path, out: &Path| {
        let output = tool(&["export", "--topic", TOPIC, "--output", out.to_str().unwrap()], root);
        let text = fs::read_to_string(out).unwrap_or_default();
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        (output.code, lines, output.stderr)
    };
    let (status, plain, _) = exported(&root, &out);
    assert_eq!((status, plain.len()), (Some(0), MESSAGES));

    let mut log = Entries { files: vec![Vec::new()], file_bytes: 1 << 18, index: 0 };
    // Entries with the magic codes 2 and 3 hold no messages, and must be skipped.
    log.put(2, b"");
    for line in lines(&tool(&["dump"], &root)) {
        let (offset, bytes) = (line["offset"].as_u64().unwrap(), line["bytes"].as_u64().unwrap() as usize);
        let (file, at) = segment(offset);
        let mut record = vec![0; bytes];
        fs::File::open(root.join(file)).unwrap().read_exact_at(&mut record, at).unwrap();
        log.put(1, &record);
        if log.index % 50 == 0 {
            log.put(3, b"a change of the group");
        }
    }
    assert!(log.files.len() > 3);
    let there = test_dir("store-tools-dledger").join("store");
    let data = there.join("dledger-n1/data");
    log.write(&data);
    fs::create_dir_all(there.join("dledger-n1/index")).unwrap();
    let mut all = Vec::new();
    for (n, root) in [&there, &there.join("dledger-n1"), &data].into_iter().enumerate() {
        let (status, lines, said) = exported(root, &there.with_file_name(format!("{n}.jsonl")));
        assert_eq!((status, said.as_str()), (Some(0), ""), "{}", root.display());
        all.push(lines);
    }
    assert!(all[0] == all[1] && all[1] == all[2]);
    let moved = |line: &Value| {
        let mut line = line.clone();
        for place in ["offset", "msgId"] {
            line[place] = Value::Null; // depends on the record's position in the log
        }
        line
    };
    assert_eq!(all[0].iter().map(moved).collect::<Vec<_>>(), plain.iter().map(moved).collect::<Vec<_>>());

    // Damage one entry's header, another entry's body, and the topic's last message.
    let (first, second) = (all[0][100]["offset"].as_u64().unwrap(), all[0][200]["offset"].as_u64().unwrap());
    let torn = all[0][MESSAGES - 1]["offset"].as_u64().unwrap();
    for at in [first - 48 + 1, second + BODY_AT, torn + BODY_AT] {
        flip(&data.join(format!("{:020}", at - at % (1 << 18))), at % (1 << 18), 1);
    }
    let (status, rest, said) = exported(&there, &there.with_file_name("damaged.jsonl"));
    assert_eq!((status, rest.len()), (Some(1), MESSAGES - 3), "{said}");
    assert!(said.contains(&format!("no record from offset {} to ", first - 48)), "{said}");
    assert!(
        said.contains(&format!("no record from offset {} to ", second - 48)) && said.contains("body CRC"),
        "{said}"
    );

    log.write(&there.join("dledger-n2/data"));
    let (status, _, said) = exported(&there, &there.with_file_name("two.jsonl"));
    assert!(status == Some(2) && said.contains("dledger-n1") && said.contains("dledger-n2"), "{said}");
}

#[test]
fn a_store_in_use_or_none_at_all_is_refused() {
    let server = Server::start("store-tools-live", &settings());
    for command in ["check", "stat", "dump", "rebuild"] {
        let output = tool(&[command], &server.store());
        assert_eq!(output.code, Some(2), "{command}");
        assert!(output.said().contains("another process has this store open; stop it"), "{output:?}");
    }
    server.check_healthy("the tools were refused");
    let nowhere = tool(&["check"], Path::new("/nonexistent"));
    assert!(nowhere.code == Some(2) && nowhere.said().contains("no store"), "{nowhere:?}");
}

#[test]
fn derived_files_are_rebuilt_and_the_broker_goes_on() {
    let mut server = Server::start("store-tools-rebuild", &settings());
    fill(&server);
    assert!(server.stop().success());
    let root = server.store();
    let queue_files = |root: &Path| -> Vec<(PathBuf, Vec<u8>)> {
        files_below(&root.join("consumequeue")).into_iter().filter(|(_, bytes)| bytes.iter().any(|b| *b != 0)).collect()
    };
    let before = queue_files(&root);
    let index = fs::read(root.join(index_file(&root))).unwrap();
    fs::remove_dir_all(root.join("consumequeue")).unwrap();
    fs::remove_file(root.join(index_file(&root))).unwrap();
    fs::remove_file(root.join("checkpoint")).unwrap();
    assert_eq!(check(&root).0, 1);
    let conf = server.dir.join("broker.conf");
    let output = tool(&["rebuild", "-c", conf.to_str().unwrap()], &root);
    output.succeeds();
    let (status, faults, _) = check(&root);
    assert_eq!((status, faults.as_slice()), (0, &[][..]), "{output:?}");
    assert!(!root.join("consumequeue/Gone").exists(), "the deleted topic's records are still in the commit log");
    let after = queue_files(&root);
    assert_eq!(after.len(), before.len());
    assert!(after == before, "queue files differ");
    assert!(fs::read(root.join(index_file(&root))).unwrap() == index, "index files differ");
    assert!(!root.join("rebuild.new").exists() && !root.join("rebuild.old").exists() && !root.join("abort").exists());
    let mut client = server.resume();
    client.must_succeed = true;
    assert_eq!(client.bounds(TOPIC, 1), (0, (MESSAGES / QUEUES as usize) as i64));
    assert_eq!(client.query(TOPIC, "key-42", &[]).1.len(), 1);
    let pulled = client.pull(&Pull::at(TOPIC, 2, 99));
    assert_eq!(pulled.messages.len(), 1);
    server.check_healthy("a rebuild");
}

#[test]
fn a_rebuild_skips_damage_and_reports_it() {
    let root = store("rebuild-damaged");
    let (offset, queue, queue_offset) = record(&root, 100);
    let (file, at) = segment(offset);
    edit(&root.join(&file), at + BODY_AT, |bytes| bytes[0] ^= 1);
    fs::remove_dir_all(root.join("consumequeue")).unwrap();
    let output = tool(&["rebuild"], &root);
    assert!(output.said().contains(&format!("no record from {offset} to")), "{output:?}");
    let (status, faults, report) = check(&root);
    // `fill` stores 13 further records, and one of the topic's is now damaged.
    assert_eq!(report["records"], MESSAGES as u64 + 12 + own_records(&root));
    let hole = format!("no records in the log for queue offsets {queue_offset} to {queue_offset}");
    assert!(faults.iter().all(|f| f.2.contains(&hole) || f.0 == file), "{faults:#?}");
    let place = format!("consumequeue/{TOPIC}/{queue}/{:020}", 0);
    assert!(status == 1 && faults.iter().any(|f| f.0 == place && f.1 == 20 * queue_offset), "{faults:#?}");
}

/// For batch queues and light queues, `check` verifies each entry, `stat` counts messages rather than records, and
/// `rebuild` restores the files.
#[test]
fn batch_queues_and_light_queues_are_checked_and_rebuilt() {
    let more = "enableLmq=true\nenableMultiDispatch=true\nmapperFileSizeBatchConsumeQueue=460\n";
    let mut server = Server::start("store-tools-batches", &format!("{}{more}", settings()));
    let mut client = server.client();
    client.create_batch_topic("Batches", "1");
    client.create_topic("Plain", 1);
    let mut end = 0;
    for n in 0..40 {
        client.send_inner_batch("Batches", 0, &format!("b{n}"), 1 + n % 6);
        client.sent("Batches", 0, "", b"alone");
        end += 2 + n as i64 % 6;
        client.sent("Plain", 0, &props(&[("INNER_MULTI_DISPATCH", "%LMQ%a,%LMQ%b")]), b"light");
    }
    assert!(server.stop().success());
    let store = server.store();
    let (code, faults, report) = check(&store);
    assert_eq!((code, faults.len()), (0, 0), "{report}");
    let stat = &lines(&tool(&["stat", "--json"], &store))[0];
    assert_eq!(
        stat["messages"].as_i64(),
        Some(end + 40 + own_records(&store) as i64),
        "in all, light queues not counted again"
    );
    assert_eq!(stat["topics"]["Batches"]["queues"]["0"]["max_offset"].as_i64(), Some(end));
    assert_eq!(stat["topics"]["%LMQ%a"]["queues"]["0"]["max_offset"].as_i64(), Some(40));

    // Corrupt one byte of an entry of 46 bytes: first in its base offset (bytes 28 to 35), then in its message count
    // (bytes 36 and 37).
    let file = store.join("batchconsumequeue/Batches/0/00000000000000000460");
    for at in [46 + 35, 46 * 3 + 37] {
        flip(&file, at, 1);
        let (code, faults, report) = check(&store);
        assert_eq!((code, faults.is_empty()), (1, false), "byte {at}: {report}");
        assert!(faults[0].0.starts_with("batchconsumequeue/Batches/0/"), "{faults:?}");
        flip(&file, at, 1);
    }
    fs::remove_dir_all(store.join("consumequeue/%LMQ%b")).unwrap();
    let (code, faults, _) = check(&store);
    assert_eq!(code, 0, "a light queue without files is none: {faults:?}");
    let batches = files_below(&store.join("batchconsumequeue"));
    let light = files_below(&store.join("consumequeue/%LMQ%a"));
    fs::remove_dir_all(store.join("batchconsumequeue")).unwrap();
    assert_eq!(check(&store).0, 1, "all entries are missing");
    let conf = store.with_file_name("tools.conf");
    fs::write(&conf, format!("storePathRootDir={}\n{}{more}", store.display(), settings())).unwrap();
    tool(&["rebuild", "-c", conf.to_str().unwrap()], &store).succeeds();
    assert!(files_below(&store.join("batchconsumequeue")) == batches, "the same files");
    assert!(files_below(&store.join("consumequeue/%LMQ%a")) == light);
    assert!(store.join("consumequeue/%LMQ%b").is_dir());
    assert_eq!(check(&store).0, 0);
    let mut client = server.resume();
    assert_eq!(client.bounds("Batches", 0), (0, end));
    assert_eq!(client.bounds("%LMQ%b", 0), (0, 40));
    assert_eq!(client.pull(&Pull::at("Batches", 0, 1)).code, response::SUCCESS);
    server.check_healthy("a rebuild with batch queues");
}

#[test]
fn queue_extensions_are_checked_and_a_rebuild_works_without_them() {
    let more = "enableConsumeQueueExt=true\nmappedFileSizeConsumeQueueExt=40960\n";
    let mut server = Server::start("store-tools-units", &format!("{}{more}", settings()));
    let mut client = server.client_with_topic("Plain", 1);
    for n in 0..40 {
        client.sent("Plain", 0, &props(&[("TAGS", if n % 2 == 0 { "even" } else { "odd" })]), b"x");
    }
    assert!(server.stop().success());
    let store = server.store();
    let (code, faults, report) = check(&store);
    assert_eq!((code, faults.len()), (0, 0), "{report}");
    assert_eq!(lines(&tool(&["stat", "--json"], &store))[0]["extension_files"], 3, "of Plain and two system topics");
    // Corrupt the size, the tags code and the store time of the third 20-byte extension unit in turn.
    let file = store.join("consumequeue_ext/Plain/0/00000000000000000000");
    let bytes = fs::read(&file).unwrap();
    let third = format!("consumequeue/Plain/0/{:020}", 0);
    for at in [40, 40 + 9, 40 + 17] {
        let mut bad = bytes.clone();
        bad[at] ^= 0x80;
        fs::write(&file, bad).unwrap();
        let (code, faults, report) = check(&store);
        let place = faults.first().map(|(file, at, _)| (file.clone(), *at));
        assert_eq!((code, place), (1, Some((third.clone(), 40))), "byte {at}: {report}");
    }
    fs::remove_dir_all(store.join("consumequeue_ext")).unwrap();
    let (code, faults, report) = check(&store);
    assert!(code == 1 && faults[0].2.contains("where no unit exists"), "{report}");
    tool(&["rebuild"], &store).succeeds();
    assert_eq!(check(&store).0, 0);
    let mut client = server.resume();
    let odd = client.pull(&Pull { count: 50, ..Pull::at("Plain", 0, 0).of("odd") });
    assert_eq!(odd.messages.len(), 20);
    server.check_healthy("a rebuild without units");
}
