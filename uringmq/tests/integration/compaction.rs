//! Compaction topics: what consumers get once the log's segments are deleted, after kills, on a new slave and from
//! other stores.
//!
//! A compaction topic keeps the newest message of each key. Before a segment is deleted, its messages are copied to
//! files in `compacted/TOPIC/QUEUE/`, and a later *pass* removes those that were replaced. A *tombstone* is a message
//! with an empty body.
//!
//! - `put_some` sends five messages to the topic `State`, of which compaction leaves [`NEWEST`].
//! - `read` returns a queue's messages in the form `OFFSET KEY=BODY`.
//! - `begin_expiry` makes retention start to delete the current segments, and `expire` also waits for the compaction.
use crate::common::compaction::{
    NEWEST, SEGMENT_BYTES, SETTINGS, TOPIC, begin_expiry, create, expire, has_file, is_expired, put, put_some, read,
    read_by, shown,
};
use crate::common::files::{files_in, flip, unpack};
use crate::common::tool::{Run, command, run_admin};
use crate::common::{Pair, Server};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use uringmq_kit::{Client, Message, Pop, Pull, eventually, props};
use uringmq_proto::codes::{request, response};

fn started(name: &str, queues: &str) -> Server {
    let server = Server::start(name, SETTINGS);
    create(&mut server.client(), queues);
    server
}

const KEYS: usize = 1000;

/// Update `n` has the key `n % KEYS`, the queue `n % 4` and the body `n`.
fn update(client: &mut Client, numbers: std::ops::Range<usize>) {
    for portion in numbers.collect::<Vec<_>>().chunks(250) {
        for n in portion {
            let properties = props(&[("KEYS", &format!("k{}", n % KEYS))]);
            client.ask_send(TOPIC, (n % 4) as i32, &properties, n.to_string().as_bytes());
        }
        for _ in portion {
            assert_eq!(client.receive().expect("a response").code, response::SUCCESS);
        }
    }
}

/// Asserts that a new consumer ends up with the newest value of every key after `updates` updates. Returns the number
/// of messages that it received.
fn check_values(client: &mut Client, updates: usize) -> usize {
    assert!(eventually(|| (0..4).all(|queue| client.bounds(TOPIC, queue) == (0, updates as i64 / 4))));
    let messages: Vec<_> = (0..4).flat_map(|queue| read_by(client, queue, |pull| pull)).collect();
    let value = |m: &Message| (m.prop("KEYS").unwrap().to_owned(), m.text());
    let newest: BTreeMap<_, _> = (updates - KEYS..updates).map(|n| (format!("k{}", n % KEYS), n.to_string())).collect();
    let mut values = BTreeMap::new();
    values.extend(messages.iter().map(value));
    assert_eq!(values, newest);
    messages.len()
}

#[test]
fn a_new_consumer_gets_the_newest_of_100_000_updates_after_kills_during_compaction() {
    let mut server = started("compaction-kills", "4");
    update(&mut server.client(), 0..100_000);
    begin_expiry(&mut server.client());
    let queues = server.store().join("compacted").join(TOPIC);
    // A compaction pass writes a temporary file named after the queue's first offset. Copying from the commit log uses
    // that name only once.
    let is_compacting = |queue: &PathBuf| has_file(queue, ".new") && has_file(queue, &format!("/{:020}.tmp", 0));
    let (mut updates, mut kills) = (100_000, 0);
    // Repeat until three kills have hit a pass. If the compaction has finished first, send more updates for another.
    for attempt in 0.. {
        assert!(attempt < 50, "only {kills} kills came during a pass");
        // A compaction pass takes only milliseconds, so poll often.
        let deadline = Instant::now() + Duration::from_secs(2);
        while Instant::now() < deadline && !files_in(&queues).iter().any(is_compacting) {
            std::thread::sleep(Duration::from_micros(500));
        }
        server.kill();
        kills += usize::from(files_in(&queues).iter().any(is_compacting));
        server.settings = format!("{SETTINGS}\ncommitLogBytesMax={}\nshards={}", 2 * SEGMENT_BYTES, 1 + kills % 2);
        server.start_stopped();
        if kills == 3 {
            break;
        }
        if is_expired(&mut server.client(), &server.store()) {
            server.client().update_config("commitLogBytesMax=0");
            update(&mut server.client(), updates..updates + 20_000);
            updates += 20_000;
            begin_expiry(&mut server.client());
        }
    }
    let mut client = server.client();
    check_values(&mut client, updates);
    assert!(eventually(|| is_expired(&mut client, &server.store())));
    assert_eq!(check_values(&mut client, updates), KEYS);
}

#[test]
fn a_consumer_misses_no_key_while_its_messages_move() {
    let server = started("compaction-moving", "4");
    let mut client = server.client();
    update(&mut client, 0..KEYS);
    (0..6).for_each(|_| drop(client.sent("Filler", 0, "", &vec![7; SEGMENT_BYTES / 2])));
    assert_eq!(check_values(&mut client, KEYS), KEYS);
    begin_expiry(&mut client);
    assert!(eventually(|| check_values(&mut client, KEYS) == KEYS && is_expired(&mut client, &server.store())));
    assert_eq!(check_values(&mut client, KEYS), KEYS);
}

#[test]
fn compacted_messages_are_filtered_searched_and_followed_by_the_log() {
    let server = started("compaction-reads", "1");
    let mut client = server.client();
    put_some(&mut client);
    assert_eq!(client.pull_all(TOPIC, 0, 0, 5).len(), 5, "the log has all messages");
    expire(&mut client, &server.store());
    put(&mut client, 0, "b", "6");
    let last = client.pull_all(TOPIC, 0, 5, 1);
    assert_eq!(read(&mut client, 0), [&NEWEST[..], &["5 b=6"]].concat());
    assert_eq!(shown(&read_by(&mut client, 0, |pull| pull.of("b"))), ["1 b=2", "5 b=6"]);
    assert_eq!(shown(&read_by(&mut client, 0, |pull| pull.sql("value > 4"))), ["4 a=5", "5 b=6"]);
    assert_eq!((client.search(TOPIC, 0, 0, ""), client.search(TOPIC, 0, last[0].store_timestamp_ms, "")), (0, 5));
    client.ok(request::GET_SUBSCRIPTIONGROUP_CONFIG, &[("group", "g")], b"");
    assert_eq!(client.commit("g", TOPIC, 0, 1).code, response::SUCCESS);
    let lag = run_admin(server.namesrv, "lag --json -g g").stdout.replace([' ', '\n'], "");
    assert!(lag.contains(r#""lag":5"#), "{lag}");
    assert_eq!(client.committed("new", TOPIC, 0), None, "a new group's consumeFromWhere counts");
}

#[test]
fn a_compacted_message_is_popped_and_redelivered_until_it_is_acknowledged() {
    let server = started("compaction-pop", "1");
    let mut client = server.client();
    put(&mut client, 0, "first", "first");
    client.send_many(TOPIC, 0, &props(&[("KEYS", "k")]), 3000);
    expire(&mut client, &server.store());
    let pop = Pop { invisible_ms: 1000, init_mode: 0, ..Pop::of(TOPIC, "g").held() };
    let first = client.pop_all(&Pop { invisible_ms: 600_000, ..pop }, 1);
    assert_eq!((first.len(), first[0].body(), first[0].offset), (1, "first".into(), 0));
    client.batch_ack("g", &first);
    let second = client.pop_all(&pop, 1);
    assert_eq!((second[0].body(), second[0].offset), ("2999".into(), 3000));
    let again = client.pop_all(&pop, 1);
    assert_eq!((again[0].body(), again[0].message.reconsume_times), ("2999".into(), 1));
}

#[test]
fn a_tombstone_in_a_batch_removes_the_older_messages_of_its_key() {
    let server = started("compaction-tombstone", "1");
    let mut client = server.client();
    put_some(&mut client);
    assert_eq!(
        client.send_batch(TOPIC, 0, &[(b"", &props(&[("KEYS", "b")])), (b"keyless", "")]).code,
        response::SUCCESS
    );
    expire(&mut client, &server.store());
    assert_eq!(read(&mut client, 0), ["3 c=4", "4 a=5", "5 b=", "6 =keyless"]);
}

#[test]
fn a_deleted_topic_leaves_nothing_to_its_successor() {
    let mut server = started("compaction-deleted", "1");
    let (mut client, compacted) = (server.client(), server.store().join("compacted"));
    put_some(&mut client);
    expire(&mut client, &server.store());
    let run = files_in(&compacted.join("State/0")).remove(0);
    let bytes = fs::read(&run).unwrap();
    client.delete_topic(TOPIC);
    assert!(!compacted.join(TOPIC).exists());
    create(&mut client, "1");
    put(&mut client, 0, "z", "9");
    assert!(server.stop().success());
    // As if an Apache broker, which leaves these files alone, had deleted and recreated the topic.
    fs::create_dir_all(compacted.join("State/0")).unwrap();
    fs::write(run, bytes).unwrap();
    server.start_stopped();
    assert_eq!(read(&mut server.client(), 0), ["0 z=9"]);
    assert!(server.log().contains("State/0.stale-"), "{}", server.log());
}

#[test]
fn a_queue_that_lost_its_files_continues_after_its_compacted_messages() {
    let mut server = started("compaction-rebuilt", "1");
    put_some(&mut server.client());
    expire(&mut server.client(), &server.store());
    server.kill();
    fs::remove_dir_all(server.store().join("consumequeue")).unwrap();
    server.start_stopped();
    put(&mut server.client(), 0, "d", "6");
    server.kill_and_start();
    assert_eq!(read(&mut server.client(), 0), [&NEWEST[..], &["5 d=6"]].concat());
}

#[test]
fn a_segment_is_not_deleted_while_its_messages_cannot_be_compacted() {
    let server = started("compaction-blocked", "1");
    let (mut client, obstacle) = (server.client(), server.store().join("compacted"));
    fs::write(&obstacle, "not a directory").unwrap();
    put_some(&mut client);
    begin_expiry(&mut client);
    server.await_log("failed to keep the messages that must stay");
    assert_eq!(read(&mut client, 0).len(), 5);
    fs::remove_file(obstacle).unwrap();
    assert!(eventually(|| is_expired(&mut client, &server.store())));
    assert_eq!(read(&mut client, 0), NEWEST);
}

#[test]
fn a_new_slave_copies_what_is_older_than_its_log() {
    let mut pair = Pair::start_master("compaction-slave", SETTINGS, "");
    let mut master = pair.master.client();
    create(&mut master, "3");
    put_some(&mut master);
    put(&mut master, 1, "x", "1");
    expire(&mut master, &pair.master.store());
    put(&mut master, 1, "y", "2");
    pair.slave.start();
    let queues = |client: &mut Client| [0, 1, 2].map(|queue| read(client, queue).join(", "));
    let expected = [&NEWEST.join(", "), "0 x=1, 1 y=2", ""];
    assert!(eventually(|| pair.slave.log().matches("copied compacted messages").count() == 2), "{}", pair.slave.log());
    assert_eq!(queues(&mut pair.slave.client()), expected);
    pair.master.kill();
    assert!(pair.slave.stop().success());
    let mut promoted = pair.slave.promote();
    assert_eq!(queues(&mut promoted), expected);
    assert_eq!(promoted.sent(TOPIC, 0, &props(&[("KEYS", "d")]), b"6").queue_offset, 5);
}

#[test]
fn the_store_tools_read_compacted_messages_and_damage_is_reported() {
    let mut server = started("compaction-damaged", "1");
    put_some(&mut server.client());
    expire(&mut server.client(), &server.store());
    put(&mut server.client(), 0, "b", "6");
    assert!(server.stop().success());
    let exported = server.dir.join("exported");
    command("store export --topic").args([TOPIC, "-o"]).arg(&exported).arg(server.store()).run().succeeds();
    let offset = |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap()["queueOffset"].as_i64().unwrap();
    assert_eq!(fs::read_to_string(exported).unwrap().lines().map(offset).collect::<Vec<_>>(), [1, 3, 4, 5]);
    let check = || command("store check").arg(server.store()).run();
    check().succeeds();
    let run = files_in(&server.store().join("compacted/State/0")).remove(0);
    flip(&run, 100, 1);
    assert!(check().stdout.contains("WRONG   compacted/State/0/"), "{:?}", check());
    server.start_stopped();
    assert!(eventually(|| server.client().pull(&Pull::at(TOPIC, 0, 0).now()).code == response::SUCCESS));
    assert_eq!(read(&mut server.client(), 0), [&NEWEST[..], &["5 b=6"]].concat());
    server.await_log("corrected a damaged compacted file");
}

fn from_fixture(name: &str, settings: &str) -> Server {
    let mut server = Server::stopped(&format!("compaction-{name}"), settings);
    let fixture = format!("{}/tests/fixtures/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    unpack(Path::new(&fixture), &server.dir);
    server.start_stopped();
    server
}

#[test]
fn compacted_files_of_format_1_are_read() {
    assert_eq!(read(&mut from_fixture("compacted-format-1", SETTINGS).client(), 0), NEWEST);
}

/// Apache 5.5.0 stored 4,000 updates, compacted some of them and deleted the segments of the first 3,000.
#[test]
fn apaches_compaction_log_is_taken_over() {
    let mut server = from_fixture("apache-compaction", &format!("{SETTINGS}\nmappedFileSizeConsumeQueue=20000"));
    assert!(!server.store().join(format!("commitlog/{:020}", 0)).exists());
    let first = |client: &mut Client| read(client, 0).remove(0);
    assert_eq!(first(&mut server.client()), "0 once=0");
    fs::remove_dir_all(server.store().join("compaction")).unwrap();
    let mut client = server.kill_and_start();
    expire(&mut client, &server.store());
    let newest = (3900..4000).map(|n| format!("{n} k{}={n}", n % 100));
    assert_eq!(read(&mut client, 0), ["0 once=0".to_owned()].into_iter().chain(newest).collect::<Vec<_>>());
}
